"""Reads PyTorch's Flight Recorder, whose interface is private.

Gloo and NCCL each have a recorder. Its status has the counts of each group, and takes microseconds
to read. Its entries are the last collectives, and take up to a tenth of a second.
"""

from __future__ import annotations

import json
import os
import sys
from collections import Counter
from typing import Any

Entry = dict[str, Any]

MAX_ANSWER = 32 << 20
# The number of entries that a recorder keeps, unless the user has chosen one.
ENTRIES = 2000
# A younger collective may be just in progress.
LEAST_PENDING_NS = 500_000_000
# A group with a smaller share of the collectives is not used in each step.
LEAST_SHARE = 0.05


class UnreadableError(Exception):
    """Its text tells the user why the process is not watched."""


class Recorder:
    def __init__(self) -> None:
        torch = sys.modules["torch"]
        native = torch._C._distributed_c10d
        functions = {"gloo": "_dump_fr_trace_json", "nccl": "_dump_nccl_trace_json"}
        self._dumps = {backend: getattr(native, name) for backend, name in functions.items() if hasattr(native, name)}
        self._last_status: dict[str, tuple[bytes, dict[str, tuple[int, int]]]] = {}
        # Older entries are of destroyed groups, whose names and numbers are used again.
        self.since_ns = 0
        if not self._dumps:
            raise UnreadableError(f"PyTorch {torch.__version__} has no Flight Recorder that Muster can read; use 2.10 or newer")

    def enable(self) -> None:
        """PyTorch reads this setting when it creates its first group."""
        new, old = "TORCH_FR_BUFFER_SIZE", "TORCH_NCCL_TRACE_BUFFER_SIZE"
        given = next((name for name in (new, old) if name in os.environ), "")
        if not given:
            os.putenv(new if "gloo" in self._dumps else old, str(ENTRIES))
        elif os.environ[given] == "0":
            raise UnreadableError(f"{given}=0 turns PyTorch's Flight Recorder off; unset it")

    def _dump(self, backend: str, with_entries: bool) -> bytes:
        answer: bytes = self._dumps[backend](with_entries, False) if backend in self._dumps else b"{}"
        if len(answer) > MAX_ANSWER:
            raise UnreadableError(f"the Flight Recorder has answered with {len(answer) >> 20} MiB; lower TORCH_FR_BUFFER_SIZE")
        return answer

    def status(self, backend: str) -> dict[str, tuple[int, int]]:
        """Return the numbers of the last enqueued and the last completed collective of each group."""
        answer = self._dump(backend, False)
        if backend not in self._last_status or self._last_status[backend][0] != answer:
            counts = {
                group: (int(status["last_enqueued_collective"]), max(int(status["last_completed_collective"]), 0))
                for group, status in json.loads(answer).get("pg_status", {}).items()
            }
            self._last_status[backend] = answer, counts
        return self._last_status[backend][1]

    def entries(self) -> list[Entry]:
        """Return those of each backend in the order of their creation."""
        entries = self.entries_of("gloo") + self.entries_of("nccl")
        retire_parts(entries)
        return entries

    def entries_of(self, backend: str) -> list[Entry]:
        recorded = json.loads(self._dump(backend, True)).get("entries", [])
        return [entry for entry in recorded if entry["time_created_ns"] >= self.since_ns]


def name_of_group(entry: Entry) -> str:
    """One group can have two backends, which count separately."""
    backend = entry["profiling_name"].partition(":")[0]
    return f"{entry['process_group'][0]}/{backend}"


def members_of(entry: Entry, members: dict[str, list[int]]) -> list[int]:
    return members.get(entry["process_group"][0], [])


def is_complete(entry: Entry) -> bool:
    """Gloo only retires an entry. NCCL marks it as completed, and retires it later."""
    return bool(entry["retired"] or entry["state"] == "completed")


def retire_parts(entries: list[Entry]) -> None:
    """NCCL completes only the last entry of a coalesced batch. It works in order, so that covers all before."""
    passed = set()
    for entry in reversed(entries):
        queue = name_of_group(entry), entry["is_p2p"]
        if queue in passed:
            entry["retired"] = True
        elif is_complete(entry) and entry["profiling_name"].startswith("nccl:"):
            passed.add(queue)


def is_pending(entry: Entry, now_ns: int) -> bool:
    return not is_complete(entry) and now_ns - entry["time_created_ns"] >= LEAST_PENDING_NS


def describe_groups(entries: list[Entry], members: dict[str, list[int]], now_ns: int) -> list[dict[str, Any]]:
    """Return how far the process has come in each group."""
    groups: dict[str, dict[str, Any]] = {}
    for entry in entries:
        if entry["is_p2p"]:
            continue
        name = name_of_group(entry)
        group = groups.setdefault(name, {"name": name})
        group["entered"] = entry["collective_seq_id"]
        if "pending" not in group and is_pending(entry, now_ns):
            inputs = (f"{kind}{entry['input_sizes'][i]}".replace(" ", "") for i, kind in enumerate(entry["input_dtypes"]))
            group["pending"] = entry["collective_seq_id"]
            group["operation"] = entry["profiling_name"].partition(":")[2]
            group["inputs"] = " ".join(inputs)[:200]
            group["members"] = members_of(entry, members)
    return list(groups.values())


def describe_pace(entries: list[Entry], members: dict[str, list[int]]) -> dict[str, Any]:
    """Return how many collectives make a step, and the widest group that each step uses.

    The most frequent kind of collective is taken to come once in a step. If it comes more often,
    a part of a step passes for a whole one. The opposite error would make a rare pause look lasting.
    """
    if not entries:
        return {}
    kinds = Counter((name_of_group(entry), entry["profiling_name"], str(entry["input_sizes"])) for entry in entries)
    uses = Counter(map(name_of_group, entries))
    widths = {name_of_group(entry): len(members_of(entry, members)) for entry in entries}
    widest = max(uses, key=lambda name: (uses[name] >= LEAST_SHARE * len(entries), widths[name], name))
    return {"per_step": round(len(entries) / max(kinds.values())), "group": widest, "timed": timed_marks(entries[-ENTRIES:])}


def timed_marks(entries: list[Entry]) -> list[list[int]]:
    """Return marks like those of a Sampler from the durations that NCCL has measured on the GPU."""
    marks: list[list[int]] = []
    waited_ns = 0
    for entry in entries:
        if "duration_ms" in entry:
            marks.append([entry["time_created_ns"], len(marks), waited_ns])
            waited_ns += int(entry["duration_ms"] * 1e6)
    return marks


class Sampler:
    """Measures the waits in Gloo's collectives, whose ends the recorder does not time.

    A mark has the time of a completion, the number of completed collectives, and all waits so far.
    """

    def __init__(self) -> None:
        self.marks: list[list[int]] = []
        self.status: dict[str, tuple[int, int]] = {}
        self._waiting: set[str] = set()
        self._overlapping: set[str] = set()
        self._at_ns = self._waited_ns = 0

    def add(self, status: dict[str, tuple[int, int]], now_ns: int) -> None:
        if self._waiting:
            self._waited_ns += now_ns - self._at_ns
        self._at_ns = now_ns
        has_completed = False
        for group, (enqueued, completed) in status.items():
            was_enqueued, was_completed = self.status.get(group, (0, 0))
            if enqueued - completed > 1:
                self._overlapping.add(group)
            if enqueued != was_enqueued:
                self._waiting.add(group)
            if completed != was_completed:
                has_completed = True
                # Collectives that overlap can complete out of order, and the count then stays behind.
                if completed >= enqueued or group in self._overlapping:
                    self._waiting.discard(group)
        self.status = status
        if has_completed:
            self.marks.append([now_ns, sum(completed for _, completed in status.values()), self._waited_ns])
