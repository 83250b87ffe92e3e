"""The place and the progress of a program. Without Muster, a program is rank 0 of 1."""

import atexit
import contextlib
import functools
import operator
import os
import re
import sys
import threading
import time
from collections.abc import Iterator

# The least time between two writes of steps, in seconds.
_INTERVAL = 0.2


def hosted() -> bool:
    """Report whether a host or `muster run` has started this program."""
    return bool(world())


def world() -> str:
    """Return the name of the world; empty without Muster."""
    return os.environ.get("MUSTER_WORLD", "")


def _position(name: str, default: int) -> int:
    """With --no-torchrun the variable has a prefix, and the plain one may describe a worker of the program."""
    return int(os.environ.get("MUSTER_" + name) or os.environ.get(name, str(default)))


def rank() -> int:
    """Return the rank of this program, from 0."""
    return _position("RANK", 0)


def world_size() -> int:
    """Return the number of ranks."""
    return _position("WORLD_SIZE", 1)


def local_rank() -> int:
    """Return the rank among those on this host."""
    return _position("LOCAL_RANK", 0)


def local_world_size() -> int:
    """Return the number of ranks on this host."""
    return _position("LOCAL_WORLD_SIZE", 1)


def node_rank() -> int:
    """Return the index of this host in the world."""
    return int(os.environ.get("NODE_RANK", 0))


def master() -> tuple[str, int]:
    """Return the host and the port at which rank 0 can listen for the others."""
    return os.environ.get("MASTER_ADDR", "127.0.0.1"), int(os.environ.get("MASTER_PORT", 0))


def attempt() -> int:
    """Return the number of this attempt to run all ranks, from 1."""
    return int(os.environ.get("MUSTER_ATTEMPT", 1))


def generation() -> int:
    """Return the number that distinguishes this world from earlier ones of the same name."""
    return int(os.environ.get("MUSTER_GENERATION", 0))


def incarnation() -> int:
    """Return a number that is greater in each later run of this rank, for fencing."""
    return int(os.environ.get("MUSTER_INCARNATION", 0))


def preempted() -> bool:
    """Report whether the world is to be preempted. It is cheap enough for each step.

    Then save in `phase("save")`, and wait a few seconds for the stop signal. Do not exit with 0,
    which would complete the rank. Ranks get the notice at different steps, so they must agree on
    one. The result is false again if the preemption is withdrawn.
    """
    return os.path.exists(os.environ.get("MUSTER_PREEMPTED", ""))


def standby() -> bool:
    """Mark the point at which a process waits for the next attempt, in a world with --standby.

    In a rank it returns False at once. Its host then runs the program a second time, up to this
    call, which returns True when that process has become the rank. So the code before the call must
    be harmless beside the running rank: it may import and load, but not write, connect or use a GPU.
    Without the call, that process waits after the imports, or before its first effect.
    """
    hook = sys.modules.get("_muster_standby")  # the host has put it there
    return bool(hook and hook.standby())


class _ProgressFile:
    """The file from which the host reads the progress."""

    def __init__(self) -> None:
        self.step, self.phase = 0, ""
        self.reset()
        if "_muster_standby" not in sys.modules:
            _ = self.path  # the program may clear its environment later

    @functools.cached_property
    def path(self) -> str:
        """With --standby it is read at its first use, since a parked process imports this before its run."""
        return os.environ.get("MUSTER_PROGRESS", "")

    def reset(self) -> None:
        self._lock = threading.RLock()
        self._due, self._written = False, -_INTERVAL

    def changed(self, urgent: bool) -> None:
        if not self.path or self._due and not urgent:
            return
        self._due = True
        wait = self._written + _INTERVAL - time.monotonic()
        if urgent or wait <= 0:
            self.flush()
        else:
            timer = threading.Timer(wait, self.flush)
            timer.daemon = True
            timer.start()

    def flush(self) -> None:
        with self._lock, contextlib.suppress(OSError):  # the next write may succeed
            if self._due:
                self._due, self._written = False, time.monotonic()
                with open(self.path, "w", encoding="ascii") as file:
                    print(f"{self.step} {self.phase}".strip(), file=file)

    def count_saves(self, finished: int) -> None:
        """Append to a second file, which has one byte for each finished save.

        The host only samples the first one, and would miss a short save. Once the second exists,
        only it counts, so a phase within a save does not end that save.
        """
        if self.path:
            with contextlib.suppress(OSError), open(self.path + ".saves", "ab") as file:
                file.write(b"\n" * finished)


_file = _ProgressFile()
atexit.register(_file.flush)
os.register_at_fork(after_in_child=_file.reset)


def progress(step: int) -> None:
    """Report that a step is finished. It is cheap enough for each step, and only hosts read it."""
    if not 0 <= (step := operator.index(step)) < 1 << 63:
        raise ValueError(f"cannot report step {step}: it is out of range; count from 0")
    _file.step = step
    _file.changed(urgent=False)


@contextlib.contextmanager
def phase(name: str) -> Iterator[None]:
    """Mark a `with` block as a phase, for which --hang-after can set a separate timeout.

    A preempted world is stopped when the phase "save" has ended without an exception.
    """
    if not re.fullmatch(r"[A-Za-z][A-Za-z0-9_.-]{0,63}", name):
        raise ValueError(f"cannot report phase {name!r}: invalid name; use a letter and up to 63 letters, digits, '.', '-' or '_'")
    outer, _file.phase = _file.phase, name
    saves = name == "save" and outer != "save"
    if saves:
        _file.count_saves(0)
    _file.changed(urgent=True)
    try:
        yield
    finally:
        _file.phase = outer or ("" if _file.step else "start")
        _file.changed(urgent=True)
    if saves:
        _file.count_saves(1)
