"""Times the steps of a sound training. Rank 0 writes their mean duration and processor time to the file of its argument."""

import sys
import time
from pathlib import Path

import torch  # type: ignore[import-not-found, unused-ignore]

# The reader of the recorder samples at its full rate only after some seconds.
WARM_UP, STEPS = 50, 200

torch.set_num_threads(1)
torch.distributed.init_process_group("gloo")
model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(8, 1))


def train(steps: int) -> None:
    for _ in range(steps):
        time.sleep(0.1)
        model(torch.ones(8)).square().sum().backward()


train(WARM_UP)
began, used = time.monotonic(), time.process_time()
train(STEPS)
if torch.distributed.get_rank() == 0:
    Path(sys.argv[1]).write_text(f"{(time.monotonic() - began) / STEPS} {(time.process_time() - used) / STEPS}")
torch.distributed.barrier()
torch.distributed.destroy_process_group()
