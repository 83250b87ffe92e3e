"""The thread that tells the agent about the collectives of this process. process.go describes the dialogue."""

from __future__ import annotations

import _socket
import _thread
import atexit
import gc
import json
import os
import select
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from collectives_recorder import Recorder, Sampler, UnreadableError, describe_groups, describe_pace, is_complete, is_pending

# The times between two reports and between two samples, in seconds.
BEAT, SAMPLE = 0.25, 0.01
# PyTorch adds a group to its status without a lock for readers. So samples begin only after this
# many beats with progress and without a new group.
SETTLED = 4
# The start of a program ends after this many beats with progress.
STEADY = 20
# The recorder counts as silent when one call lasts this many beats in which other threads can run.
PATIENCE = 10
MAX_FRAMES = 40
STANDARD = os.path.dirname(os.__file__) + "/"

reporters: dict[int, Reporter] = {}


def start(c10d: Any) -> None:
    """A forked process has no thread. It gets its own only if it creates a group."""
    if os.getpid() not in reporters:
        reporters[os.getpid()] = Reporter(c10d, os.environ["MUSTER_COLLECTIVES"])
    elif c10d._world.default_pg is None:
        reporters[os.getpid()].begin_again()


def lags(status: dict[str, tuple[int, int]]) -> bool:
    return any(enqueued > completed for enqueued, completed in status.values())


def explain(error: Exception) -> str:
    if isinstance(error, UnreadableError):
        return str(error)
    return f"the Flight Recorder of this PyTorch cannot be read: {type(error).__name__}: {error!s:.200}"


def stack_of(thread: int) -> list[dict[str, Any]]:
    """Return the innermost frames of a thread, or else of the main one."""
    collects = gc.isenabled()
    gc.disable()  # a collection within this call deadlocks some releases of Python 3.11
    try:
        frames = sys._current_frames()
    finally:
        if collects:
            gc.enable()
    frame = frames.get(thread) or frames.get(sys.modules["threading"].main_thread().ident)
    frames.clear()  # it has this frame, and the cycle would keep the program's tensors
    stack: list[dict[str, Any]] = []
    while frame:
        path = frame.f_code.co_filename
        is_library = "-packages/" in path or path.startswith((STANDARD, "<frozen "))
        stack.append({"file": path[-200:], "line": frame.f_lineno, "function": frame.f_code.co_name[:100], "library": is_library})
        frame = frame.f_back
    own = [outer for outer in stack[MAX_FRAMES:] if not outer["library"]]
    return stack[:MAX_FRAMES] + own[:1]


class Reporter:
    def __init__(self, c10d: Any, address: str) -> None:
        self._c10d, self._address = c10d, address
        self._pid, self._trainer = os.getpid(), _thread.get_ident()
        self._socket: _socket.socket | None = None
        self._sampler = Sampler()
        self._rank: int | None = None
        self._problem = ""
        self._progress: object = None
        self._has_progressed = False
        self._checked: tuple[object, bool] = None, False
        self._groups = self._settled = self._advances = 0
        # The interpreter must not end while the thread is within PyTorch.
        self._in_torch = _thread.allocate_lock()
        self._call: object = None  # stands for the present call of PyTorch
        self._sending = _thread.allocate_lock()
        try:
            self._recorder = Recorder()
            self._recorder.enable()
        except Exception as error:
            self._problem = explain(error)
        atexit.register(self._retire)
        os.register_at_fork(after_in_child=self._hang_up)
        _thread.start_new_thread(self._run, ())

    def begin_again(self) -> None:
        """Forget the groups that the program has destroyed."""
        self._advances = self._settled = 0
        self._recorder.since_ns = time.time_ns()

    def _retire(self) -> None:
        """End the reports. Other handlers of the exit may take any time."""
        if os.getpid() == self._pid and self._in_torch.acquire(timeout=1):
            self._hang_up()

    def _hang_up(self) -> None:
        if self._socket:
            self._socket.close()

    def _run(self) -> None:
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        _thread.start_new_thread(self._watch_calls, ())
        while True:
            try:
                self._serve(self._connect())
            except OSError:
                pass  # the next agent listens at the same address
            except Exception as error:
                self._problem = explain(error)
            self._hang_up()
            time.sleep(BEAT)

    def _watch_calls(self) -> None:
        """Report a recorder that hangs, or its silence would pass for a hang of the program.

        It counts beats instead of time, since a process that is stopped or holds the interpreter's lock does hang.
        """
        last, beats = None, 0
        while True:
            time.sleep(BEAT)
            call = self._call
            beats = beats + 1 if call is not None and call is last else 0
            last = call
            if beats >= PATIENCE and self._socket:
                try:
                    self._send(self._socket, {"problem": "the Flight Recorder does not answer"})
                except OSError:
                    pass  # the next agent expects no signs of this process

    @contextmanager
    def _calling_torch(self) -> Iterator[None]:
        with self._in_torch:
            self._call = object()
            try:
                yield
            finally:
                self._call = None

    def _send(self, agent: _socket.socket, report: dict[str, Any]) -> None:
        with self._sending:
            agent.sendall(json.dumps(report).encode() + b"\n", _socket.MSG_NOSIGNAL)

    def _connect(self) -> _socket.socket:
        directory, name = os.path.split(self._address)
        opened = os.open(directory, os.O_PATH)  # the whole path may be too long for an address
        try:
            self._socket = _socket.socket(_socket.AF_UNIX)
            self._socket.setblocking(True)
            self._socket.connect(f"/proc/self/fd/{opened}/{name}")
        finally:
            os.close(opened)
        return self._socket

    def _serve(self, agent: _socket.socket) -> None:
        requests = select.poll()
        requests.register(agent, select.POLLIN)
        while True:
            due, request = time.monotonic() + BEAT, b""
            while not request and time.monotonic() < due:
                is_sampling = self._settled >= SETTLED and not self._problem
                if requests.poll(1000 * (SAMPLE if is_sampling else BEAT)):
                    request = agent.recv(1)
                    if not request:
                        return
                elif is_sampling:
                    with self._calling_torch():
                        self._sampler.add(self._recorder.status("gloo"), time.monotonic_ns())
            with self._calling_torch():
                report = {"problem": self._problem} if self._problem else self._report(request)
            self._send(agent, report)

    def _report(self, request: bytes) -> dict[str, Any]:
        world = self._c10d._world.default_pg  # None before init_process_group has ended, and after its destruction
        if world is not None:
            self._rank = world.rank()
        gloo, nccl = self._recorder.status("gloo"), self._recorder.status("nccl")
        advanced = self._note_progress([completed for _, completed in (*gloo.values(), *nccl.values())])
        self._advances += advanced
        if nccl:  # its counts follow the GPU too late to show waits
            self._settled = 0
        marks, self._sampler.marks = self._sampler.marks, []
        report: dict[str, Any] = {
            "rank": self._rank,
            "port": os.environ.get("MASTER_PORT", "")[:10],
            "active": world is not None and self._has_progressed,
            "steady": self._advances >= STEADY,
            "waiting": self._advances < STEADY and not advanced and (lags(nccl) or self._waits_in_gloo(gloo)),
            "advanced": advanced,
            "marks": marks,
            "nccl": bool(nccl),
            "timed": bool(nccl) and os.environ.get("TORCH_NCCL_ENABLE_TIMING") == "1",
            "answers": request.decode(),
        }
        if request == b"p":
            report["pace"] = describe_pace(self._recorder.entries(), self._members())
        if request == b"g":
            entries, now_ns = self._recorder.entries(), time.time_ns()
            report["groups"] = describe_groups(entries, self._members(), now_ns)
            report["awaits_peer"] = any(entry["is_p2p"] and is_pending(entry, now_ns) for entry in entries)
        if request in (b"g", b"s"):
            report["stack"] = stack_of(self._trainer)
        return report

    def _note_progress(self, completed: list[int]) -> bool:
        """Return whether the process has advanced since the last report."""
        progress = sum(completed), self._transfers()
        self._has_progressed = any(completed)
        advanced = self._has_progressed and progress != self._progress
        if len(completed) != self._groups:
            self._settled = 0
        elif advanced:
            self._settled += 1
        self._progress, self._groups = progress, len(completed)
        return advanced

    def _transfers(self) -> int:
        """Return a count that grows with Gloo's send and recv, which the recorder omits. A pipeline may use nothing else."""
        backends = [
            group._get_backend(device)
            for group in self._c10d._world.pg_names.copy()
            for device in group._device_types
            if device.type == "cpu"
        ]
        return sum(backend._get_sequence_number_for_group() for backend in backends if backend.name() == "gloo")

    def _waits_in_gloo(self, status: dict[str, tuple[int, int]]) -> bool:
        """Its count also lags after collectives have completed out of order, so the entries decide."""
        if status != self._checked[0]:
            self._checked = status, lags(status) and not all(map(is_complete, self._recorder.entries_of("gloo")))
        return self._checked[1]

    def _members(self) -> dict[str, list[int]]:
        world = self._c10d._world
        return {name: sorted(world.pg_group_ranks.get(group, ())) for group, name in world.pg_names.copy().items()}
