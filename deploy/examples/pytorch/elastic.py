"""Trains with PyTorch DDP on any number of ranks, and continues from its last checkpoint.

    muster world create supple --procs 2:4 --procs-per-host 1 --restart all -- python3 elastic.py DIRECTORY

The ranks share one batch, so the result does not depend on their number.
"""

import os
import sys
import time
from pathlib import Path

import torch  # type: ignore[import-not-found, unused-ignore]
import torch.distributed as dist  # type: ignore[import-not-found, unused-ignore]

import muster

STEPS, EVERY, BATCH = 100_000, 20, 12
directory = Path(sys.argv[1])  # all hosts share it

dist.init_process_group("gloo")
rank, size = dist.get_rank(), dist.get_world_size()

# The model learns the mean of the numbers 1 to 12.
model = torch.nn.Linear(1, 1, bias=False, dtype=torch.float64)
torch.nn.init.zeros_(model.weight)
ddp = torch.nn.parallel.DistributedDataParallel(model)
optimizer = torch.optim.SGD(ddp.parameters(), lr=0.01)
share = torch.arange(1, BATCH + 1, dtype=torch.float64)[rank::size, None]


def say(text: str) -> None:
    if rank == 0:
        print(f"attempt {muster.attempt()} {text}", flush=True)


def save(step: int) -> None:
    with muster.phase("save"):  # Muster lets the world grow at the end of this phase
        if rank == 0:
            name = f"{step:09}-{muster.attempt()}"  # a rank that was cut off must not replace a newer file
            torch.save({"step": step, "model": model.state_dict(), "optimizer": optimizer.state_dict()}, directory / f"{name}.new")
            os.replace(directory / f"{name}.new", directory / f"{name}.pt")
        say(f"saved step {step}: mean {model.weight.item():.6f}")
        dist.barrier()


step = 0
if latest := max(directory.glob("*.pt"), default=None):
    saved = torch.load(latest)
    step = saved["step"]
    model.load_state_dict(saved["model"])
    optimizer.load_state_dict(saved["optimizer"])
say(f"starts after step {step} with {size} ranks")

while step < STEPS:
    time.sleep(0.05)
    optimizer.zero_grad()
    loss = (ddp(torch.ones_like(share)) - share).square().sum() / 2 * size / BATCH  # DDP divides the gradients by the size
    loss.backward()
    optimizer.step()
    step += 1
    muster.progress(step)
    if step % EVERY == 0:
        save(step)

dist.destroy_process_group()
