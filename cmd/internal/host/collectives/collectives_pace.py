"""Measures the steps of a process, and how long it waits in them. waits.go uses the results."""

from __future__ import annotations

from collections import Counter
from itertools import groupby
from typing import TYPE_CHECKING, Any

from collectives_recorder import ENTRIES, members_of, name_of_group, operation_of

if TYPE_CHECKING:
    from collectives_recorder import Entry, Status

# A group with a smaller share of the collectives is not used in each step.
LEAST_SHARE = 0.05
# FSDP gathers at least as often as it reduces. Only its forward pass has this many gathers in a row.
LEAST_GATHER_SHARE, LEAST_GATHERS = 0.4, 3
# Each group's watchdog looks for completions every 0.1 s, so closer ones have no known order.
DISCOVERY_NS = 250_000_000


def describe_pace(entries: list[Entry], members: dict[str, list[int]]) -> dict[str, Any]:
    """Return how many collectives make a step, and the widest group that each step uses.

    For per_step, the most frequent kind of collective is taken to come once in a step. If it comes
    more often, a part of a step passes for a whole one. The opposite error would make a rare pause
    look lasting.
    """
    timed = [entry for entry in entries if "duration_ms" in entry][-ENTRIES:]
    entries = timed or entries[-ENTRIES:]
    if not entries:
        return {}
    kinds = Counter((name_of_group(entry), entry["profiling_name"], str(entry["input_sizes"])) for entry in entries)
    uses = Counter(map(name_of_group, entries))
    usual = [name for name in uses if uses[name] >= LEAST_SHARE * len(entries)]
    widths = {name_of_group(entry): len(members_of(entry, members)) for entry in entries}
    return {
        "per_step": round(len(entries) / max(kinds.values())),
        "per_sharded_step": max((sharded_step(entries, name) for name in usual), default=0),
        "group": max(usual or uses, key=lambda name: (widths[name], name)),
        "timed": timed_marks(timed),
    }


def sharded_step(entries: list[Entry], group: str) -> int:
    """Return the number of entries from one forward pass to the next, if a group does FSDP; else 0."""
    is_gather = {i: "all_gather" in operation_of(entry) for i, entry in enumerate(entries) if name_of_group(entry) == group}
    if sum(is_gather.values()) < LEAST_GATHER_SHARE * len(is_gather):
        return 0
    runs = [list(run) for gathers, run in groupby(is_gather, is_gather.get) if gathers]
    starts = [run[0] for run in runs if len(run) >= LEAST_GATHERS]
    distances = sorted(starts[i] - starts[i - 1] for i in range(1, len(starts)))
    return distances[len(distances) // 2] if len(distances) > 1 else 0


def timed_marks(entries: list[Entry]) -> list[list[int]]:
    """Return marks like those of a Sampler from the durations that NCCL has measured on the GPU."""
    waits_ns = []
    first_later_end_ns = float("inf")
    for entry in reversed(entries):
        end_ns = entry.get("time_discovered_completed_ns", 0)
        was_in_background = end_ns > first_later_end_ns + DISCOVERY_NS
        waits_ns.append(0 if was_in_background else int(entry["duration_ms"] * 1e6))
        first_later_end_ns = min(first_later_end_ns, end_ns)
    marks: list[list[int]] = []
    waited_ns = 0
    for entry in entries:
        marks.append([entry["time_created_ns"], len(marks), waited_ns])
        waited_ns += waits_ns.pop()
    return marks


class Sampler:
    """Measures the waits in Gloo's collectives, whose ends the recorder does not time.

    A mark has the time of a completion, the number of completed collectives, and all waits so far.
    A wait is counted at its end. If a later one ends first, it was in the background, and is dropped.
    """

    def __init__(self) -> None:
        self.marks: list[list[int]] = []
        self.status: Status = {}
        self._waiting_since_ns: dict[str, int] = {}
        self._overlapping: set[str] = set()
        # Collectives that overlap can complete out of order, and the count then stays behind. So
        # such a group has only waited if it goes on to complete one that was enqueued already.
        self._doubtful: set[str] = set()
        self._counted_until_ns = self._waited_ns = 0

    def add(self, status: Status, now_ns: int) -> None:
        has_completed = False
        ended = []  # the beginnings of the waits that have ended
        for group, (enqueued, completed) in status.items():
            was_enqueued, was_completed = self.status.get(group, (0, 0))
            if enqueued - completed > 1:
                self._overlapping.add(group)
            if enqueued != was_enqueued:
                has_completed_earlier = completed != was_completed and completed <= was_enqueued
                if group in self._doubtful and not has_completed_earlier:
                    self._waiting_since_ns[group] = now_ns
                self._doubtful.discard(group)
                self._waiting_since_ns.setdefault(group, now_ns)
            if completed == was_completed:
                continue
            has_completed = True
            if group in self._waiting_since_ns:
                ended.append(self._waiting_since_ns.pop(group))
            if completed < enqueued:
                self._waiting_since_ns[group] = now_ns
                if group in self._overlapping:
                    self._doubtful.add(group)
        self.status = status
        if ended:
            self._waited_ns += now_ns - max(min(ended), self._counted_until_ns)
            self._counted_until_ns = now_ns
            self._waiting_since_ns = {group: since for group, since in self._waiting_since_ns.items() if since >= max(ended)}
        if has_completed:
            self.marks.append([now_ns, sum(completed for _, completed in status.values()), self._waited_ns])
