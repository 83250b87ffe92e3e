"""Stands for a training: each step needs all ranks, prints a line, and is saved.

The rank of task 1 crashes once the file `crash` exists. That may be any rank, since torchrun orders its nodes by their addresses and
process ids.
"""

import os
import socket
import time
from pathlib import Path

import torch
import torch.distributed as dist

dist.init_process_group("gloo")
rank = dist.get_rank()
checkpoint, draft, crash = Path("checkpoint"), Path("checkpoint.new"), Path("crash")
step = int(checkpoint.read_text()) if checkpoint.exists() else 0
restarts = os.environ.get("SLURM_RESTART_COUNT", "unset")
print(f"rank {rank} starts on {socket.gethostname()} after step {step}, SLURM_RESTART_COUNT {restarts}")

while True:
    if crash.exists() and os.environ["SLURM_PROCID"] == "1":
        raise ValueError("the loss is not a number")
    try:
        dist.all_reduce(torch.ones(1))
    except RuntimeError:
        if crash.exists():
            time.sleep(3600)  # as with NCCL, so that the test knows which task fails first
        raise
    step += 1
    print(f"rank {rank} has done step {step}")
    if rank == 0:
        draft.write_text(str(step))
        draft.replace(checkpoint)
    time.sleep(0.05)
