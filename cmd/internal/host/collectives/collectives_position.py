"""Finds where a process stands, and when PyTorch will give up its wait.

An incomplete operation is in the background if the process has completed a later one. Of the
others, the process waits in the oldest. The rest are only enqueued, since the processor runs ahead
of the GPU, and count as not entered. For example:

    gather of a save   incomplete   in the background
    all_reduce 7       complete
    recv               incomplete   the process waits here
    all_reduce 8       incomplete   not entered

The trainer is the thread that has created the first group. Its observed activity goes first: it
waits in a collective whose call has not returned, and rather in its own than in another thread's.
"""

from __future__ import annotations

import dis
import gc
import os
import sys
from types import FrameType
from typing import TYPE_CHECKING, Any

from collectives_recorder import is_complete, may_hide_wait, members_of, name_of_group, operation_of

if TYPE_CHECKING:
    from collectives_recorder import Entry

# A younger collective may be just in progress.
LEAST_PENDING_NS = 500_000_000
MAX_FRAMES = 40
STANDARD = os.path.dirname(os.__file__) + "/"
# The time that a verdict gets before PyTorch's timeout, in seconds.
LEAST_LEAD, MOST_LEAD = 3, 60
# After how many seconds without any change the entries are read.
FIRST_LOOK, LAST_LOOK = 1, 15


class Trainer:
    """The activity of a thread at one moment, or of the main one if that has ended."""

    def __init__(self, thread: int) -> None:
        collects = gc.isenabled()
        gc.disable()  # a collection within this call deadlocks some releases of Python 3.11
        try:
            frames = sys._current_frames()
        finally:
            if collects:
                gc.enable()
        if thread not in frames:
            thread = sys.modules["threading"].main_thread().ident
        frame = frames.get(thread)
        self.thread = str(thread)
        self.other_threads = {str(other) for other in frames if other != thread}
        frames.clear()  # it has this frame, and the cycle would keep the program's tensors
        self.stack = stack_of(frame)
        self.is_waiting = frame is not None and calls_wait(frame)

    def is_in_collective(self) -> bool:
        if not self.is_waiting:
            return False
        innermost = self.stack[0]
        return innermost["file"].endswith("/distributed_c10d.py") and innermost["function"] not in ("send", "recv")


def stack_of(frame: FrameType | None) -> list[dict[str, Any]]:
    """Return the innermost frames."""
    stack: list[dict[str, Any]] = []
    while frame:
        path = frame.f_code.co_filename
        is_library = "-packages/" in path or path.startswith((STANDARD, "<frozen "))
        stack.append({"file": path[-200:], "line": frame.f_lineno, "function": frame.f_code.co_name[:100], "library": is_library})
        frame = frame.f_back
    own = [outer for outer in stack[MAX_FRAMES:] if not outer["library"]]
    return stack[:MAX_FRAMES] + own[:1]


def calls_wait(innermost: FrameType) -> bool:
    """Return whether a thread is in a native method wait(), which alone shows Gloo's isend and irecv.

    The methods of that name in threading and subprocess do not count, since they have frames.
    """
    at = innermost.f_lasti
    loaded = [one.argval for one in dis.get_instructions(innermost.f_code) if one.offset <= at and one.opname.startswith("LOAD_")]
    return loaded[-1:] == ["wait"]


def foreground(entries: list[Entry], trainer: Trainer) -> list[Entry]:
    """Return the operation in which the process waits, and those behind it."""
    completed = [i for i, entry in enumerate(entries) if is_complete(entry) and not may_hide_wait(entry)]
    pending = [entry for entry in entries[max(completed, default=0) :] if not is_complete(entry)]
    own = [entry for entry in pending if entry.get("thread_id") not in trainer.other_threads]
    if not own and trainer.is_in_collective():
        posted = [entry for entry in entries if entry.get("thread_id") == trainer.thread]
        own = [entry for entry in posted[-1:] if not is_complete(entry)]
    return own or pending


def describe_position(entries: list[Entry], trainer: Trainer, members: dict[str, list[int]], now_ns: int) -> dict[str, Any]:
    """Return how far the process has come in each group. Participant in collectives.proto has the fields."""
    pending = foreground(entries, trainer)
    if pending and now_ns - pending[0]["time_created_ns"] < LEAST_PENDING_NS:
        pending = []
    enqueued = set(map(id, pending[1:]))
    groups = {
        name_of_group(entry): {"name": name_of_group(entry), "entered": entry["collective_seq_id"]}
        for entry in entries
        if not entry["is_p2p"] and id(entry) not in enqueued
    }
    if not pending:
        return {"groups": list(groups.values()), "awaits_peer": trainer.is_waiting}
    awaited = pending[0]
    if awaited["is_p2p"]:
        return {"groups": list(groups.values()), "awaits_peer": True}
    inputs = (f"{kind}{awaited['input_sizes'][i]}".replace(" ", "") for i, kind in enumerate(awaited["input_dtypes"]))
    group = groups.pop(name_of_group(awaited))
    group["pending"] = awaited["collective_seq_id"]
    group["operation"] = operation_of(awaited)
    group["inputs"] = " ".join(inputs)[:200]
    group["members"] = members_of(awaited, members)
    previous = entries[: entries.index(awaited)][-1:]
    may_stand_elsewhere = any(map(may_hide_wait, previous)) or awaited.get("thread_id") in trainer.other_threads
    return {"groups": [*groups.values(), group], "awaits_peer": may_stand_elsewhere}  # the agent keeps the last groups


def alarm_after(timeout: float) -> float:
    """Return how long a wait lasts until its verdict is due: 9 of 10 minutes, or 16 of 20 seconds."""
    return timeout - min(max(timeout / 5, LEAST_LEAD), MOST_LEAD, timeout / 2)


class Standstill:
    """A time in which no count changes. The entries are read once in it, if it lasts long enough.

    Times are seconds of the wall clock, which the entries use.
    """

    def __init__(self) -> None:
        self._counts: object = None
        self._groups = 0
        self._since = 0.0
        self._look_after: float = FIRST_LOOK
        self._has_looked = self.is_waiting = False
        self._alarms: list[float] = []

    def note(self, counts: object, groups: int, now: float) -> None:
        if groups != self._groups:  # a new one may have a shorter timeout
            self._groups, self._look_after = groups, FIRST_LOOK
        if counts != self._counts:
            self._counts, self._since = counts, now
            self._has_looked = self.is_waiting = False
            self._alarms = []

    def wants_look(self, now: float, is_urgent: bool) -> bool:
        return not self._has_looked and now - self._since > (0 if is_urgent else self._look_after)

    def look(self, entries: list[Entry], trainer: Trainer, gloo_timeouts: list[float]) -> None:
        pending = foreground(entries, trainer)
        self._has_looked, self.is_waiting = True, bool(pending)
        self._alarms = [one["time_created_ns"] / 1e9 + alarm_after(one["timeout_ms"] / 1e3) for one in pending if one.get("timeout_ms")]
        if not pending and trainer.is_waiting and gloo_timeouts:
            # The group of an unrecorded transfer is unknown, and a sound wait must raise no alarm.
            self._alarms = [self._since + alarm_after(max(gloo_timeouts))]
        timeouts = [entry["timeout_ms"] / 1e3 for entry in entries if entry.get("timeout_ms")]
        self._look_after = min(max(min(timeouts + gloo_timeouts, default=0) / 4, FIRST_LOOK), LAST_LOOK)

    def nears_timeout(self, now: float) -> bool:
        return any(now >= alarm for alarm in self._alarms)
