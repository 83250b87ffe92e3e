"""Stands in for PyTorch with NCCL. Ranks meet in files of the working directory.

The records have the fields of FlightRecorderDetail.hpp. As on a GPU, the next collective is already
enqueued while one waits. RECORDER selects a way to be broken, BREAKS_AT the collective, and BREAKS_IN the rank.
"""

import glob
import json
import os
import sys
import time
from types import SimpleNamespace

__version__ = "0.1"
RANK = int(os.environ.get("SLURM_PROCID") or os.environ["RANK"])
SIZE = int(os.environ.get("SLURM_NTASKS") or os.environ["WORLD_SIZE"])
entries = []
completed = 0


def _dump_nccl_trace_json(with_entries, only_active):
    is_due = completed >= int(os.environ.get("BREAKS_AT", 0)) and os.environ.get("BREAKS_IN", str(RANK)) == str(RANK)
    fault = is_due and os.environ.get("RECORDER")
    if fault == "silent":
        time.sleep(3600)
    if fault:
        return {"garbage": b"\x00<b>", "huge": b" "}[fault] * (100 << 20 if fault == "huge" else 1)
    status = {"last_enqueued_collective": str(len(entries)), "last_completed_collective": str(completed or -1)}
    answer = {"version": "2.10", "nccl_comm_state": {}, "pg_config": {}, "pg_status": {"0": status} if entries else {}}
    return json.dumps({**answer, "entries": entries} if with_entries and entries else answer).encode()


def enqueue(operation):
    entries.append(
        {
            "record_id": len(entries),
            "pg_id": 0,
            "process_group": ["0", "default_pg"],
            "collective_seq_id": len(entries) + 1,
            "p2p_seq_id": 0,
            "profiling_name": "nccl:" + operation,
            "time_created_ns": time.time_ns(),
            "input_sizes": [[4, 8]],
            "input_dtypes": ["BFloat16"],
            "state": "scheduled",
            "retired": False,
            "is_p2p": False,
        }
    )


def step():
    global completed
    enqueue("all_reduce")
    enqueue("_all_gather_base")
    meeting, began = f"met.{os.environ['MUSTER_ATTEMPT']}.{len(entries)}.", time.monotonic()
    os.mkdir(f"{meeting}{RANK}")
    while len(glob.glob(meeting + "*")) < SIZE:
        time.sleep(0.02)
    entries[-2].update(duration_ms=1000 * (time.monotonic() - began))  # it stays scheduled, like a part of a batch
    entries[-1].update(state="completed", duration_ms=0.1)
    completed = len(entries)


class Group:
    _device_types = (SimpleNamespace(type="cuda"),)

    def rank(self):
        return RANK


def _new_process_group_helper():
    group = _world.default_pg = Group()
    _world.pg_names[group], _world.pg_group_ranks[group] = "0", range(SIZE)


def init_process_group():
    _new_process_group_helper()


_world = SimpleNamespace(default_pg=None, pg_names={}, pg_group_ranks={})
_C = SimpleNamespace(_distributed_c10d=None if os.environ.get("RECORDER") == "absent" else sys.modules[__name__])
sys.modules["torch.distributed.distributed_c10d"] = sys.modules[__name__]
__import__("colorsys")  # PyTorch goes on to import other modules
