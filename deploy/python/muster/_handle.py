"""The methods that jobs of all kinds have."""

from __future__ import annotations

import copy
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from typing import TextIO, TypeVar

from . import api
from ._caller import Caller
from ._errors import Refused
from ._image import fresh_logins
from ._input import text
from ._logs import LogLine
from ._resources import DEFAULT_GRACE, Span, grace_ns

ENDED = {api.STATUS_COMPLETED, api.STATUS_FAILED, api.STATUS_STOPPED}
_Self = TypeVar("_Self", bound="JobHandle")


class JobHandle(ABC):
    """A job of any kind, or one of its tasks or replicas. Client.submit and Client.find_job return one.

    The methods concern only its generation, and never a later job of the same name.
    """

    name: str
    generation: int
    note: str = ""
    changed: bool = False
    _client: Caller

    @abstractmethod
    def exit_code(self) -> int | None:
        """Return the code that wait() returns, or None before the end."""

    @abstractmethod
    def wait(self, timeout: Span | None = None, *, output: TextIO | None = None) -> int:
        """Wait for the end, also through outages, and return the exit code of `muster wait`. See Job.wait."""

    @abstractmethod
    def logs(self, *, follow: bool = False, lines: int | None = None, on_note: Callable[[str], object] | None = None) -> Iterator[LogLine]:
        """Return the output, as Client.logs does. Raise NotFound if the cluster has forgotten it."""

    def summary(self) -> api.JobSummary:
        """Return the job's line of `muster jobs`, also from the history. For a task, it is that of the array."""
        return self._find().job

    def cancel(self, *, reason: str = "", grace: Span = DEFAULT_GRACE) -> bool:
        """Begin to stop it, or take it out of the queue. Return False if it has ended before."""
        reason, timeout_ns, found = text("reason", reason or "canceled"), grace_ns(grace), self._find()
        if outcome(found) is not None:
            return False
        is_world = found.job.kind == api.JobSummary.KIND_WORLD
        if not is_world and not found.HasField("part"):
            stop = api.ChangeJobRequest.Stop(reason=reason, proc_timeout_ns=timeout_ns)
            self._client.call(api.ChangeJobRequest(job=self.name, generation=self.generation, stop=stop))
            return True
        generation = self.generation if is_world else 0  # a task may get its world at any moment
        answer = self._client.call(api.StopRequest(worlds=[self.name], generation=generation, reason=reason, proc_timeout_ns=timeout_ns))
        is_canceled = answer.worlds[0].result in (api.WorldStop.RESULT_STOPPING, api.WorldStop.RESULT_ENDED)
        if not is_canceled and outcome(self._find()) is None:
            raise Refused(f"cannot cancel {self.name}: it is not running; cancel job {found.job.job}", api.REASON_CONTRADICTS)
        return is_canceled

    def again(self: _Self) -> _Self:
        """Submit an ended job once more, or the failed and canceled tasks of an array. Return the handle of that run."""
        found = self._find()
        if found.job.only_history:
            why = "only its history record remains; submit it as a new job"
        elif found.HasField("part"):
            why = f"it is only a part of a job; use job {found.job.job}"
        elif found.job.kind == api.JobSummary.KIND_ARRAY:
            return self._repeat(api.ChangeJobRequest(retry=api.ChangeJobRequest.Retry()))
        elif outcome(found) is None:
            why = "it has not ended; wait for it, or cancel it"
        elif found.job.kind == api.JobSummary.KIND_WORLD:
            request = api.UpsertWorldRequest(spec=api.WorldSpec(world=self.name), again=True, ended_generation=self.generation)
            request.image_logins.extend(fresh_logins(self._client, self.name, is_world=True))
            created, later = self._client.call(request), copy.copy(self)
            later.generation, later.note, later.changed = created.generation, created.note, created.changed
            return later
        else:
            return self._repeat(api.ChangeJobRequest(again=api.ChangeJobRequest.Again()))
        raise Refused(f"cannot run {self.name} again: {why}", api.REASON_CONTRADICTS)

    def requeue(self, *, hold: bool = False) -> None:
        """Make it give up its hosts and queue last, with a fresh time limit, as Client.requeue does."""
        if outcome(self._find()) is not None:
            raise Refused(f"cannot requeue {self.name}: it has ended; use again()", api.REASON_CONTRADICTS)
        self._client.requeue(self.name, hold=hold)

    def hold(self, *, reason: str = "") -> bool:
        """Keep it out of the queue until release(), as `muster hold` does. Return False if it was already held in this way."""
        return self._defer(api.DeferRequest(hold=api.Hold(reason=text("reason", reason))))

    def release(self) -> bool:
        """Let it join the back of the queue, as `muster release` does. Return False if it was not held."""
        return self._defer(api.DeferRequest(release=api.DeferRequest.Release()))

    def set_priority(self, priority: int) -> None:
        """Change the priority without a restart. Only an administrator may raise it above 0."""
        found = self._find()
        generation = found.part.generation if found.HasField("part") else self.generation
        self._client.call(api.SetPriorityRequest(name=self.name, generation=generation, priority=priority))

    def _defer(self, request: api.DeferRequest) -> bool:
        request.name, request.generation = self.name, self.generation
        answer = self._client.call(request)
        if answer.kept:
            why = f"somebody else's hold stays on {answer.kept} of its tasks; ask an operator to release them"
            raise Refused(f"cannot change all of {self.name}: {why}", api.REASON_NOT_ALLOWED)
        return answer.changed

    def _repeat(self: _Self, request: api.ChangeJobRequest) -> _Self:
        request.job, request.generation = self.name, self.generation
        request.image_logins.extend(fresh_logins(self._client, self.name, is_world=False))
        later = copy.copy(self)
        later.generation = self._client.call(request).generation
        return later

    def _find(self) -> api.FindJobResponse:
        return self._client.call(api.FindJobRequest(name=self.name, generation=self.generation))


def outcome(found: api.FindJobResponse) -> int | None:
    """Return the exit code of the job or its part, or None before its end."""
    subject = found.part if found.HasField("part") else found.job
    return subject.exit_code if subject.status in ENDED else None
