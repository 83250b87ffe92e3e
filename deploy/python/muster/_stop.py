"""Requests to stop, which arrive as signals or as orders of the cluster."""

import atexit
import math
import os
import queue
import signal
import threading
import time
from collections.abc import Callable, Iterable
from typing import NamedTuple

# The longest sleep of a wait, in seconds. The kernel may give a signal to any thread, and Python
# only runs the handler when the main thread wakes up.
_SIGNAL_POLL = 0.1


class Stop(NamedTuple):
    """A request to stop. grace is the time to end, in seconds; None if it is unknown."""

    reason: str
    grace: float | None = None


class Latch:
    """Holds the first request to stop. It has no lock, so that a signal handler can set it."""

    def __init__(self) -> None:
        self.stop: Stop | None = None
        self.listeners: list[Callable[[Stop], None]] = []

    def set(self, stop: Stop) -> None:
        if self.stop is None:
            self.stop = stop
            for listener in self.listeners.copy():
                listener(stop)

    def listen(self, listener: Callable[[Stop], None]) -> None:
        """Register a listener that does not block. It may be called twice."""
        self.listeners.append(listener)
        if self.stop:
            listener(self.stop)

    def wait(self, timeout: float | None) -> Stop | None:
        stops: queue.SimpleQueue[Stop] = queue.SimpleQueue()
        self.listen(stops.put)
        deadline = time.monotonic() + (math.inf if timeout is None else timeout)
        try:
            while True:
                try:
                    return stops.get(timeout=min(max(deadline - time.monotonic(), 0), _SIGNAL_POLL))
                except queue.Empty:
                    if time.monotonic() >= deadline:
                        return None
        finally:
            self.listeners.remove(stops.put)


class Callback(threading.Thread):
    """Calls a function once, when a latch is set."""

    def __init__(self, latch: Latch, function: Callable[[Stop], object]) -> None:
        super().__init__(name="muster on_stop", daemon=True)
        self._latch, self._function = latch, function
        self._stops: queue.SimpleQueue[Stop | None] = queue.SimpleQueue()
        latch.listen(self._stops.put)
        self.start()

    def run(self) -> None:
        if stop := self._stops.get():
            self._function(stop)

    def finish(self) -> None:
        """Wait for the function if the latch is set. Otherwise it will not be called."""
        self._stops.put(self._latch.stop)
        if threading.current_thread() is not self:
            self.join()


# The request to stop this process.
process = Latch()
# The callbacks of on_stop().
_callbacks: list[Callback] = []


def _handle(number: int, _frame: object) -> None:
    process.set(Stop(f"received {signal.Signals(number).name}"))


def catch_sigterm() -> None:
    """Turn SIGTERM into a request to stop, unless the program handles it."""
    if threading.current_thread() is threading.main_thread() and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
        signal.signal(signal.SIGTERM, _handle)


def _release_signals() -> None:
    """Let signals end a forked child, as multiprocessing expects of its workers."""
    for number in signal.Signals:
        if signal.getsignal(number) is _handle:
            signal.signal(number, signal.SIG_DFL)


os.register_at_fork(after_in_child=_release_signals)


def on_stop(callback: Callable[[Stop], object], *, signals: Iterable[int] = (signal.SIGTERM,)) -> None:
    """Register a callback for a stop, a restart, a drain or a preemption. Call it in the main thread.

    The signals no longer end the program, so it must end by itself. The callback runs once, in a
    thread of its own. The program does not exit before it has returned.
    """
    for number in signals:
        signal.signal(number, _handle)
    thread = Callback(process, callback)
    _callbacks.append(thread)
    atexit.register(thread.finish)


def await_callbacks() -> None:
    """After a request to stop, wait for the callbacks of on_stop(). A callback waits for none, or two could block each other."""
    is_in_callback = isinstance(threading.current_thread(), Callback)
    if process.stop is None or is_in_callback:
        return
    for callback in _callbacks:
        callback.finish()


def stopping() -> bool:
    """Report whether the program should end. After a call in the main thread, SIGTERM only sets this."""
    catch_sigterm()
    return process.stop is not None
