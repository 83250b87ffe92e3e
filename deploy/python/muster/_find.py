"""Jobs that are found by a name or a selection."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from typing import TextIO

from . import api
from ._caller import Caller
from ._errors import NotFound, Timeout
from ._handle import JobHandle, outcome
from ._job import Job, deadline_of
from ._job_set import JobSet
from ._logs import LogLine, read_patiently
from ._resources import Span
from ._transport import pauses


class FoundJob(JobHandle):
    """A handle that needs no world, so it works before the turn of a task, and in the history."""

    def __init__(self, client: Caller, name: str, generation: int) -> None:
        self._client, self.name, self.generation = client, name, generation

    def __repr__(self) -> str:
        return f"<muster.JobHandle {self.name}, generation {self.generation}>"

    def exit_code(self) -> int | None:
        return outcome(self._find())

    def wait(self, timeout: Span | None = None, *, output: TextIO | None = None) -> int:
        deadline, printed = deadline_of(timeout), 0
        answers = self._poll(deadline)
        while True:
            found = next(answers)
            if output is not None and (source := self._source(found)) and source.generation != printed:
                source.wait(max(deadline - time.monotonic(), 0), output=output)
                printed = source.generation
            if (code := outcome(found)) is not None:
                return code

    def logs(self, *, follow: bool = False, lines: int | None = None, on_note: Callable[[str], object] | None = None) -> Iterator[LogLine]:
        for found in self._poll(deadline_of(None)) if follow else [self._find()]:
            if source := self._source(found):
                return source.logs(follow=follow, lines=lines, on_note=on_note)
            if outcome(found) is not None:
                raise NotFound(f"{self.name} has no output: it never ran, or only its outcome is stored", api.REASON_NOT_FOUND)
        return iter(())

    def _poll(self, deadline: float) -> Iterator[api.FindJobResponse]:
        request, transport = api.FindJobRequest(name=self.name, generation=self.generation), self._client._transport
        for pause in pauses(0.02, 0.5):
            yield read_patiently(transport, request, self._client.timeout, deadline)
            if time.monotonic() >= deadline:
                raise Timeout(f"{self.name} did not finish before the timeout, and goes on; see 'muster explain {self.name}'")
            transport.closed.wait(pause)

    def _source(self, found: api.FindJobResponse) -> JobHandle | None:
        """Return the world or the job that has the output, if there is one now."""
        generation = found.part.generation if found.HasField("part") else self.generation
        if not generation or found.job.only_history and not found.HasField("part"):
            return None
        if found.HasField("part") or found.job.kind == api.JobSummary.KIND_WORLD:
            return Job(self._client, self.name, api.UpsertWorldResponse(generation=generation))
        return JobSet(self._client, api.SubmitJobResponse(job=self.name, generation=generation))


def to_statuses(given: str | Iterable[str]) -> list[int]:
    known = {name.removeprefix("STATUS_").lower(): status for name, status in vars(api).items() if name.startswith("STATUS_") and status}
    words = [str(word).lower() for word in (given.replace(",", " ").split() if isinstance(given, str) else given)]
    if unknown := set(words) - known.keys():
        raise ValueError(f"cannot use status: {min(unknown)!r:.80} is unknown; use one or more of {', '.join(known)}")
    return [known[word] for word in words]
