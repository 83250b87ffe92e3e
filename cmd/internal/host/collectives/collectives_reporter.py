"""The thread that tells the agent about the collectives of this process. process.go describes the dialogue."""

from __future__ import annotations

import _socket
import _thread
import atexit
import json
import os
import select
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from collectives_pace import Sampler, describe_pace
from collectives_position import Standstill, Trainer, describe_position
from collectives_recorder import Recorder, UnreadableError, backends_of, switched_on

if TYPE_CHECKING:
    from collectives_recorder import Entry

# The times between two reports and between two samples, in seconds.
BEAT, SAMPLE = 0.25, 0.01
# PyTorch adds a group to its status without a lock for readers. So samples begin only after this
# many beats with progress and without a new group.
SETTLED = 4
# The start of a program ends after this many beats with progress.
STEADY = 20
# The recorder counts as silent when one call lasts this many beats in which other threads can run.
PATIENCE = 10

reporters: dict[int, Reporter] = {}


def start(c10d: Any) -> None:
    """A forked process has no thread. It gets its own only if it creates a group."""
    if os.getpid() not in reporters:
        reporters[os.getpid()] = Reporter(c10d, os.environ["MUSTER_COLLECTIVES"])
    elif c10d._world.default_pg is None:
        reporters[os.getpid()].begin_again()


def explain(error: Exception) -> str:
    if isinstance(error, UnreadableError):
        return str(error)
    return f"the Flight Recorder of this PyTorch cannot be read: {type(error).__name__}: {error!s:.200}"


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
        self._standstill = Standstill()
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
        If the recorder itself holds that lock, this thread cannot run: see _entries.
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
                report = {"problem": self._problem} if self._problem else self._report(agent, request)
            self._send(agent, report)

    def _report(self, agent: _socket.socket, request: bytes) -> dict[str, Any]:
        world = self._c10d._world.default_pg  # None before init_process_group has ended, and after its destruction
        if world is not None:
            self._rank = world.rank()
        backends = backends_of(self._c10d._world)
        names = {name for name, _, _ in backends}
        gloos = [backend for name, device, backend in backends if (name, device) == ("gloo", "cpu")]
        # This count also grows with send and recv, which the recorder omits. A pipeline may use nothing else.
        posted = sum(backend._get_sequence_number_for_group() for backend in gloos)
        gloo_timeouts = [backend.options._timeout.total_seconds() for backend in gloos if hasattr(backend, "options")]
        del backends, gloos  # the program may want to destroy them
        statuses = self._recorder.statuses(names)
        blind_spot = self._recorder.blind_spot(names, statuses)
        if blind_spot:
            self._settled = 0
            return {"problem": blind_spot}

        counts = [count for status in statuses.values() for count in status.values()]
        advanced = self._note_progress(counts, posted)
        uses_gpu = any(backend != "gloo" for backend in statuses)
        if uses_gpu:  # such counts follow the GPU too late to show waits
            self._settled = 0
        is_steady = self._advances >= STEADY
        now = time.time()
        self._standstill.note((counts, posted), len(counts), now)
        state = {
            "rank": self._rank,
            "port": os.environ.get("MASTER_PORT", "")[:10],
            "active": world is not None and self._has_progressed,
            "steady": is_steady,
            "waiting": not is_steady and self._standstill.is_waiting,
            "nears_timeout": world is not None and self._standstill.nears_timeout(now),
            "nccl": uses_gpu,
        }
        # Counts also differ after operations have completed out of order, so the entries decide.
        may_wait = any(enqueued != completed for enqueued, completed in counts)
        if world is not None and self._standstill.wants_look(now, is_urgent=may_wait and not is_steady):
            self._standstill.look(self._entries(agent, state), Trainer(self._trainer), gloo_timeouts)

        marks, self._sampler.marks = self._sampler.marks, []
        is_timed = uses_gpu and bool(switched_on("NCCL_ENABLE_TIMING"))
        return {**state, "advanced": advanced, "marks": marks, "timed": is_timed, **self._answer(agent, request, state)}

    def _answer(self, agent: _socket.socket, request: bytes, state: dict[str, Any]) -> dict[str, Any]:
        answer: dict[str, Any] = {"answers": request.decode()}
        if request == b"p":
            answer["pace"] = describe_pace(self._entries(agent, state), self._members())
        elif request == b"s":
            answer["stack"] = Trainer(self._trainer).stack
        elif request == b"g":
            trainer = Trainer(self._trainer)
            answer["stack"] = trainer.stack
            answer.update(describe_position(self._entries(agent, state), trainer, self._members(), time.time_ns()))
        return answer

    def _entries(self, agent: _socket.socket, state: dict[str, Any]) -> list[Entry]:
        """Tell the agent first. If the recorder hangs, the silence would pass for the program's fault."""
        self._send(agent, {**state, "reading": True})
        return self._recorder.entries()

    def _note_progress(self, counts: list[tuple[int, int]], posted: int) -> bool:
        """Return whether the process has advanced since the last report."""
        completed = [last for _, last in counts if last]
        transfers = posted - sum(enqueued for enqueued, _ in counts)
        progress = completed, posted
        self._has_progressed = self._has_progressed or bool(completed) or transfers > 1  # the first may still wait
        advanced = self._has_progressed and progress != self._progress
        if len(counts) != self._groups:
            self._settled = 0
        elif advanced and counts:
            self._settled += 1
        self._progress, self._groups = progress, len(counts)
        self._advances += advanced
        return advanced

    def _members(self) -> dict[str, list[int]]:
        world = self._c10d._world
        return {name: sorted(world.pg_group_ranks.get(group, ())) for group, name in world.pg_names.copy().items()}
