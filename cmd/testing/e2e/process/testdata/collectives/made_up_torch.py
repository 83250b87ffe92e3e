"""Stands in for PyTorch with NCCL. Ranks meet in files of the working directory.

Each comment names the function in torch/csrc/distributed/c10d that writes a field: first that of
ProcessGroupNCCL, and after a bar that of FlightRecorderHook, which records BACKEND=nccl2.
RECORDER selects a way to be broken, BREAKS_AT the collective, and BREAKS_IN the rank.
"""

import ctypes
import glob
import json
import os
import sys
import threading
import time
from types import SimpleNamespace

__version__ = "0.1"
RANK = int(os.environ.get("SLURM_PROCID") or os.environ["RANK"])
SIZE = int(os.environ.get("SLURM_NTASKS") or os.environ["WORLD_SIZE"])
BACKEND = os.environ.get("BACKEND", "nccl")
IS_HOOKED = BACKEND != "nccl"
HAS_WATCHDOG = "TORCH_NCCL_BLOCKING_WAIT" not in os.environ  # workEnqueue
entries = []
counts = {"collective": 0, "p2p": 0}
status = {"last_enqueued_collective": "-1", "last_completed_collective": "-1"}  # FlightRecorder::getPgStatusJson


def dump_json(backend, with_entries):
    is_due = len(entries) >= int(os.environ.get("BREAKS_AT", 0)) and os.environ.get("BREAKS_IN", str(RANK)) == str(RANK)
    fault = is_due and os.environ.get("RECORDER")
    if fault == "silent":
        time.sleep(3600)
    if fault == "locked" and with_entries:  # FlightRecorder::update_state queries the GPU, under the interpreter's lock
        ctypes.PyDLL(None).sleep(3600)
    if fault in ("garbage", "huge"):
        return b"\x00<b>" if fault == "garbage" else b" " * (100 << 20)
    has_entries = entries and backend == BACKEND
    answer = {"pg_status": {"0": status} if has_entries else {}}  # FlightRecorder::recordWithResetEnabled
    if has_entries and with_entries:
        answer["entries"] = entries  # FlightRecorder::dump_json
    return json.dumps(answer).encode()


def _dump_nccl_trace_json(with_entries, only_active):
    return dump_json("nccl", with_entries)


def _dump_fr_trace_json(with_entries, only_active, backend="gloo"):
    return dump_json(backend, with_entries)


def record(operation, is_p2p, inputs):
    entry = {
        "process_group": ["0", "default_pg"],  # initWork | onPre
        "collective_seq_id": counts["collective"],  # collective | onPre
        "p2p_seq_id": counts["p2p"],  # pointToPoint | onPre
        "profiling_name": f"{BACKEND}:{operation}",  # initWork | profilingName
        "is_p2p": is_p2p,  # initWork, pointToPoint | onPre
        "timeout_ms": int(os.environ.get("TIMEOUT_MS", 600_000)),  # initWork | onPre
        "time_created_ns": time.time_ns(),  # FlightRecorder::recordWithResetEnabled
        "thread_id": str(threading.get_ident()),  # FlightRecorder::recordWithResetEnabled
        "input_sizes": [[4, 8]] * inputs,  # FlightRecorder::recordWithResetEnabled
        "input_dtypes": ["BFloat16"] * inputs,  # FlightRecorder::recordWithResetEnabled
        "retired": False,  # FlightRecorder::recordWithResetEnabled
        "state": "scheduled",  # FlightRecorder::dump_json
        "time_discovered_completed_ns": 0,  # FlightRecorder::dump_json
    }
    entries.append(entry)
    return entry


def enqueue(entry, kind):
    """Return a function that completes the operation."""
    number = str(len(entries) - 1 if IS_HOOKED else counts[kind])  # initWork | ProcessGroup::firePreHook
    if HAS_WATCHDOG:
        status["last_enqueued_collective"] = number  # workEnqueue | onPre

    def complete(seconds):
        entry.update(state="completed", time_discovered_completed_ns=time.time_ns())  # FlightRecorder::update_state | retireCompleted
        if HAS_WATCHDOG:
            status["last_completed_collective"] = number  # Watchdog::runLoop | retireCompleted
            entry["retired"] = True  # FlightRecorder::retire_id | retireCompleted
        if HAS_WATCHDOG and "TORCH_NCCL_ENABLE_TIMING" in os.environ:
            entry["duration_ms"] = 1000 * seconds  # FlightRecorder::retire_id | retireCompleted

    return complete


def collective(operation):
    counts["collective"] += 1
    return enqueue(record(operation, False, 1), "collective")


def meet():
    """Return how long the rank has waited for the others."""
    meeting, began = f"met.{os.environ['MUSTER_ATTEMPT']}.{len(entries)}.", time.monotonic()
    os.mkdir(f"{meeting}{RANK}")
    while len(glob.glob(meeting + "*")) < SIZE:
        time.sleep(0.02)
    return time.monotonic() - began


def step():
    """As on a GPU, the next collective is already enqueued while one waits."""
    complete_first, complete_second = collective("all_reduce"), collective("_all_gather_base")
    complete_first(meet())
    complete_second(0.0001)


def batch_isend_irecv():
    parts = f"send {RANK}->{RANK ^ 1}", f"recv {RANK}<-{RANK ^ 1}"
    if IS_HOOKED:  # send and recv of nccl2 return a CompletedWork, which onPost retires
        for part in parts:
            counts["p2p"] += 1
            enqueue(record(part, True, 1), "p2p")(0)
        meet()
        return
    counts["p2p"] += 1
    for part in parts:
        record(part, True, 1)  # pointToPoint
    complete = enqueue(record("coalesced", False, 0), "p2p")  # endCoalescing
    complete(meet())


class Group:
    _device_types = (SimpleNamespace(type="cuda"),)  # ProcessGroup::getDeviceTypes

    def rank(self):
        return RANK

    def _get_backend(self, device):
        return SimpleNamespace(name=lambda: BACKEND)  # Backend::getBackendName


def _new_process_group_helper():
    group = _world.default_pg = Group()
    _world.pg_names[group], _world.pg_group_ranks[group] = "0", range(SIZE)


def init_process_group():
    _new_process_group_helper()


_world = SimpleNamespace(default_pg=None, pg_names={}, pg_group_ranks={})  # _World in distributed_c10d.py
_C = SimpleNamespace(_distributed_c10d=None if os.environ.get("RECORDER") == "absent" else sys.modules[__name__])
sys.modules["torch.distributed.distributed_c10d"] = sys.modules[__name__]
__import__("colorsys")  # PyTorch goes on to import other modules
