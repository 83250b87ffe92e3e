"""Adapts submitit's helper for PyTorch to a rank.

TorchDistributedEnvironment.export() refuses variables that are set, and Muster has set them for the programs that do not call it.
It also takes the local rank for the number of a GPU, which may be that of another job. submitit has no hook for either.
"""

from __future__ import annotations

import os
from typing import Any

from submitit.helpers import TorchDistributedEnvironment

_GPU_LISTS = "CUDA_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES"
_original_export = TorchDistributedEnvironment.export


def adapt_export() -> None:
    """Replace export() in this process, which must belong to a task."""
    TorchDistributedEnvironment.export = _export


def _export(self: Any, set_cuda_visible_devices: bool = True, overwrite: bool = False) -> Any:
    _original_export(self, set_cuda_visible_devices=False, overwrite=True)
    if set_cuda_visible_devices:
        _select_gpu(self.local_rank)
    return self


def _select_gpu(local_rank: int) -> None:
    """Keep one of the job's GPUs. A list is shorter than the number of ranks with `devices`, and after an earlier call."""
    for name in _GPU_LISTS:
        if listed := os.environ.get(name):
            gpus = listed.split(",")
            os.environ[name] = gpus[local_rank % len(gpus)]
