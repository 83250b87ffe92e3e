"""A submitted world, and how it has ended."""

from __future__ import annotations

import math
import re
import sys
import time
from collections.abc import Callable, Iterator
from typing import TextIO

from . import api
from ._caller import Caller
from ._errors import NotFound, Timeout
from ._handle import ENDED, JobHandle
from ._input import text
from ._logs import LogLine, Reader, read_patiently
from ._resources import DEFAULT_GRACE, Span, duration_ns, grace_ns
from ._transport import pauses

_EXIT_OF_FAULT = {api.Cause.FAULT_HOST: 93, api.Cause.FAULT_REGISTRY: 93, api.Cause.FAULT_TIME_LIMIT: 124}
_EXIT_BY_SIGNAL = 128
# The number of ranks whose output the cluster can follow at once.
MAX_FOLLOWED = 1024
# Control characters, other than those of colours and progress bars.
_CONTROL = re.compile(r"(?!\x1b\[[\d;:]*[mKA])[\x00-\x07\x0b\x0c\x0e-\x1f\x7f-\x9f]")


class Job(JobHandle):
    """A world that Client.submit has created. It runs on if this object or this process ends.

    name is that of the world. The methods concern only its generation, and never a later world of
    the same name. note is why the world had to wait for hosts at first, or empty. changed is false
    if the world existed already.
    """

    def __init__(self, client: Caller, name: str, created: api.UpsertWorldResponse) -> None:
        self.name, self.generation, self.note, self.changed = name, created.generation, created.note, created.changed
        self._client = client
        self._ended: api.WorldView | None = None  # the cluster drops it after a time

    def __repr__(self) -> str:
        return f"<muster.Job {self.name}, generation {self.generation}>"

    def view(self) -> api.WorldView:
        """Return the world with its status and its first cause, but without its members."""
        return self._view(self._client.call)

    def exit_code(self) -> int | None:
        """Return the code that wait() returns, or None if the job has not ended."""
        return exit_code(self.view())

    def wait(self, timeout: Span | None = None, *, output: TextIO | None = None) -> int:
        """Wait for the end, also through outages, and return the exit code of `muster submit --wait`.

        That is 0, the code of the first rank that failed, 128 plus its signal, 93 if a machine was
        lost, 124 at the time limit, or 1 after a stop. output, such as sys.stdout, gets the output
        of the ranks meanwhile. Timeout and KeyboardInterrupt leave the job running.
        """
        deadline, transport, pause = deadline_of(timeout), self._client._transport, pauses(0.02, 0.5)

        def read(request: api.ViewRequest) -> api.ViewResponse:
            return read_patiently(transport, request, self._client.timeout, deadline)

        try:
            if output is not None:
                spec = self._view(read).spec
                self._print(output, max_size(spec), deadline)
            while (code := exit_code(view := self._view(read))) is None:
                if time.monotonic() >= deadline:
                    raise Timeout(f"it is {api.Status.Name(view.condition.status).removeprefix('STATUS_').lower()}")
                transport.closed.wait(next(pause))
        except Timeout as error:
            raise Timeout(f"job {self.name} did not finish before the timeout, and goes on: {error}") from None
        return code

    def logs(
        self,
        rank: int | None = None,
        *,
        follow: bool = False,
        attempt: int = 0,
        lines: int | None = None,
        on_note: Callable[[str], object] | None = None,
    ) -> Iterator[LogLine]:
        """Return the output of all ranks or of one, as Client.logs does."""
        return self._client.logs(self.name, rank, follow=follow, attempt=attempt, generation=self.generation, lines=lines, on_note=on_note)

    def stats(self, rank: int | None = None, *, last: Span = 0, points: int = 0) -> api.StatsResponse:
        """Return the curves of all ranks or of one, as Client.stats does."""
        request = api.StatsRequest(world=self.name, rank=rank, generation=self.generation, points=points)
        request.within_ns = duration_ns("last", last)
        return self._client.call(request)

    def stop(self, *, reason: str = "", grace: Span = DEFAULT_GRACE) -> api.StopResponse:
        """Begin to stop the job, unless it has ended. wait() waits for the end."""
        request = api.StopRequest(worlds=[self.name], generation=self.generation, reason=text("reason", reason))
        request.proc_timeout_ns = grace_ns(grace)
        return self._client.call(request)

    def _view(self, read: Callable[[api.ViewRequest], api.ViewResponse]) -> api.WorldView:
        if self._ended is not None and self._ended.generation == self.generation:  # again() copies the handle
            return self._ended
        views = read(api.ViewRequest(worlds=[self.name], generation=self.generation, include_ended=True, omit_procs=True)).worlds
        if not views:
            raise NotFound(f"job {self.name} is gone: it was deleted, or an older backup was restored", api.REASON_NOT_FOUND)
        if views[0].condition.status in ENDED:
            self._ended = views[0]
        return views[0]

    def _print(self, output: TextIO, ranks: int, deadline: float) -> None:
        transport, timeout = self._client._transport, self._client.timeout
        request = api.LogsRequest(world=self.name, generation=self.generation)
        if ranks > MAX_FOLLOWED:
            report(f"showing only rank 0; 'muster logs {self.name}/RANK' shows another one")
            request.rank = 0
        first = read_patiently(transport, request, timeout, deadline)
        for line in Reader(transport, request, timeout, report).lines(first, True, deadline):
            shown = line.text
            if 1 < ranks <= MAX_FOLLOWED:
                shown = f"[{line.rank}] {shown}" + ("" if shown.endswith(("\n", "\r")) else "\n")
            write(output, shown)


def max_size(spec: api.WorldSpec) -> int:
    """Return the greatest number of ranks that a world can have."""
    return spec.elastic.max_procs or math.prod(spec.shape.dims)


def deadline_of(timeout: Span | None) -> float:
    return math.inf if timeout is None or timeout == math.inf else time.monotonic() + duration_ns("timeout", timeout) / 1e9


def exit_code(world: api.WorldView) -> int | None:
    """Return the exit code of `muster submit --wait`, or None if a world has not ended."""
    if world.condition.status not in ENDED:
        return None
    cause = world.first_cause
    if world.condition.status == api.STATUS_COMPLETED:  # first: a held rank of mpirun may have been lost
        return 0
    if cause.fault in _EXIT_OF_FAULT:
        return _EXIT_OF_FAULT[cause.fault]
    return _EXIT_BY_SIGNAL + cause.exit.signal if cause.exit.signal else cause.exit.code or 1


def report(note: str) -> None:
    """Print a line for the person who waits for a job."""
    write(sys.stderr, f"muster: {' '.join(note.splitlines())}\n")


def write(output: TextIO, shown: str) -> None:
    if output.isatty():  # a program must not control the terminal of its reader
        shown = _CONTROL.sub("\ufffd", shown)
    encoding = getattr(output, "encoding", None) or "utf-8"
    output.write(shown.encode(encoding, "replace").decode(encoding))
    output.flush()
