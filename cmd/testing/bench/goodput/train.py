"""A training with checkpoints that plants its own faults. Its steps mostly sleep.

Arguments: a directory with plan.json, and the timeout of collectives in seconds.
"""

import json
import os
import signal
import sys
import time
from datetime import timedelta
from pathlib import Path

import torch  # type: ignore[import-not-found, unused-ignore]

DIRECTORY = Path(sys.argv[1])
RANK = int(os.environ["RANK"])


def age() -> float:
    """Return the seconds since the start of this process, which include its imports."""
    ticks = int(Path("/proc/self/stat").read_text().rpartition(")")[2].split()[19])
    return time.clock_gettime(time.CLOCK_BOOTTIME) - ticks / os.sysconf("SC_CLK_TCK")


def journal(step: int, began: float) -> None:
    if RANK == 0:
        with (DIRECTORY / "journal").open("a") as file:
            print(step, began, time.monotonic(), file=file)


def report(progress: str) -> None:
    if path := os.environ.get("MUSTER_PROGRESS"):
        Path(path).write_text(progress + "\n")


def fail_once(step: int, hangs: bool) -> None:
    mark = DIRECTORY / f"fault-{step}"
    if mark.exists():
        return
    mark.touch()
    while hangs and mark.exists():  # the benchmark removes the directory at its end
        time.sleep(1)
    os.kill(os.getpid(), signal.SIGKILL)


def train() -> None:
    plan = json.loads((DIRECTORY / "plan.json").read_text())
    hangs = {fault["step"]: fault["hangs"] for fault in plan["faults"] if fault["rank"] == RANK}
    torch.set_num_threads(1)
    torch.distributed.init_process_group("gloo", timeout=timedelta(seconds=float(sys.argv[2])))
    model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(8, 1))
    optimizer = torch.optim.SGD(model.parameters(), lr=0.01)
    checkpoint, done = DIRECTORY / "checkpoint", 0
    if checkpoint.exists():
        done, weights = torch.load(checkpoint)
        model.load_state_dict(weights)

    for step in range(done + 1, plan["steps"] + 1):
        began = time.monotonic()
        if step in hangs:
            fail_once(step, hangs[step])
        time.sleep(0.1)
        optimizer.zero_grad()
        model(torch.ones(8)).square().sum().backward()
        optimizer.step()
        report(f"{step}")
        journal(step, began)
        if RANK == 0 and step % plan["save_every"] == 0:
            report(f"{step} save")
            torch.save((step, model.state_dict()), DIRECTORY / "partial")
            time.sleep(0.1)  # in place of a larger model
            (DIRECTORY / "partial").replace(checkpoint)
            report(f"{step}")
    torch.distributed.barrier()
    torch.distributed.destroy_process_group()


journal(0, time.monotonic() - age())
train()
