"""Trainings with PyTorch's own FSDP, pipeline and async_save: parallel.py KIND.

Rank 1 hangs in its loader while the file "hang" exists, and is late while "slow" exists.
"""

import os
import sys
import time
from collections.abc import Callable
from typing import Any

import torch
import torch.distributed as dist

Step = Callable[[torch.Tensor], object]


class Block(torch.nn.Linear):
    def forward(self, batch: torch.Tensor) -> torch.Tensor:
        time.sleep(0.05)
        return super().forward(batch)


def fsdp() -> Step:
    """Its blocks are equal, so a step repeats the same few collectives."""
    from torch.distributed.fsdp import fully_shard

    model = torch.nn.Sequential(*(fully_shard(Block(8, 8)) for _ in range(6)))
    fully_shard(model)
    return lambda batch: model(batch).sum().backward()


def pipeline() -> Step:
    from torch.distributed.pipelining import PipelineStage, ScheduleGPipe

    stage = PipelineStage(Block(8, 8), dist.get_rank(), dist.get_world_size(), torch.device("cpu"))
    schedule = ScheduleGPipe(stage, 2, loss_fn=torch.nn.functional.mse_loss)
    return lambda batch: schedule.step(batch) if stage.is_first else schedule.step(target=batch)


def async_save() -> Step:
    """The save never ends, so the other ranks keep a collective of its group pending."""
    import torch.distributed.checkpoint as checkpoint

    class Writer(checkpoint.FileSystemWriter):
        def write_data(self, *args: Any) -> Any:
            if dist.get_rank() == 0:
                time.sleep(3600)
            return super().write_data(*args)

    model = Block(8, 8)
    checkpoint.async_save(model.state_dict(), storage_writer=Writer("checkpoint"), process_group=dist.new_group())
    return lambda batch: dist.all_reduce(model(batch).detach())


def load() -> torch.Tensor:
    if dist.get_rank() == 1:
        while os.path.exists("hang"):
            time.sleep(0.1)
        if os.path.exists("slow"):
            time.sleep(0.4)
    return torch.ones(4, 8)


dist.init_process_group("gloo")
train = globals()[sys.argv[1]]()
for step in range(1_000_000):
    train(load())
    print("step", step, flush=True)
