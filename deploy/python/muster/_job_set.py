"""A job of several worlds: roles with their replicas, or the tasks of an array."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from typing import TextIO

from . import api
from ._caller import Caller
from ._errors import NotFound, Timeout
from ._handle import ENDED, JobHandle
from ._image import fresh_logins
from ._input import text
from ._job import deadline_of, exit_code, max_size, report, write
from ._job_logs import JobReader
from ._logs import LogLine, read_patiently
from ._resources import DEFAULT_GRACE, Span, grace_ns
from ._transport import pauses


class JobSet(JobHandle):
    """A job of roles, an array, or a job that waits for others. It runs on if this object or this process ends.

    It has the methods of Job, and more for jobs of several worlds. The methods concern only its
    generation, and never a later job of the same name.
    """

    def __init__(self, client: Caller, created: api.SubmitJobResponse) -> None:
        self.name, self.generation, self.note, self.changed = created.job, created.generation, created.note, created.changed
        self._client = client

    def __repr__(self) -> str:
        return f"<muster.JobSet {self.name}, generation {self.generation}>"

    def view(self) -> api.JobView:
        """Return the job with its status, its first cause, and the counts and worlds of its roles."""
        return self._view(self._client.call)

    def exit_code(self) -> int | None:
        """Return the code that wait() returns, or None if the job has not ended."""
        return _exit_code(self.view())

    def wait(self, timeout: Span | None = None, *, output: TextIO | None = None) -> int:
        """Wait for the end, also through outages, and return the exit code of `muster submit --wait`.

        That is 0, the code that Job.wait gives for the world that has failed the job, or else 1. output, such
        as sys.stdout, gets the output of the ranks meanwhile. Timeout and KeyboardInterrupt leave the job running.
        """
        deadline, transport, pause = deadline_of(timeout), self._client._transport, pauses(0.02, 0.5)

        def read(request: api.JobsRequest) -> api.JobsResponse:
            return read_patiently(transport, request, self._client.timeout, deadline)

        try:
            if output is not None:
                self._print(output, self._view(read), deadline)
            while (code := _exit_code(view := self._view(read))) is None:
                if time.monotonic() >= deadline:
                    raise Timeout(f"it is {api.Status.Name(view.condition.status).removeprefix('STATUS_').lower()}")
                transport.closed.wait(next(pause))
        except Timeout as error:
            raise Timeout(f"job {self.name} did not finish before the timeout, and goes on: {error}") from None
        return code

    def logs(self, *, follow: bool = False, lines: int | None = None, on_note: Callable[[str], object] | None = None) -> Iterator[LogLine]:
        """Return the output of all worlds, as Client.logs does for one. follow includes those that start later."""
        return JobReader(self, follow, on_note).lines(lines)

    def stop(self, *, reason: str = "", grace: Span = DEFAULT_GRACE) -> api.ChangeJobResponse:
        """Begin to stop all worlds, and start no others. wait() waits for the end."""
        stop = api.ChangeJobRequest.Stop(reason=text("reason", reason), proc_timeout_ns=grace_ns(grace))
        return self._change(api.ChangeJobRequest(stop=stop))

    def scale(self, replicas: int, *, role: str = "") -> api.ChangeJobResponse:
        """Change the number of replicas of a role, or how many tasks of an array may run at once."""
        return self._change(api.ChangeJobRequest(scale=api.ChangeJobRequest.Scale(role=text("role", role), replicas=replicas)))

    def retry(self) -> api.ChangeJobResponse:
        """Rerun an array's failed and stopped tasks."""
        logins = fresh_logins(self._client, self.name, is_world=False)
        return self._change(api.ChangeJobRequest(retry=api.ChangeJobRequest.Retry(), image_logins=logins))

    def delete(self) -> api.ChangeJobResponse:
        """Delete the job with its worlds. It must have ended."""
        return self._change(api.ChangeJobRequest(delete=api.ChangeJobRequest.Delete()))

    def tasks(self, *, failed: bool = False) -> list[api.TasksResponse.Task]:
        """Return the tasks of an array with their exit codes, by index. failed selects those that retry() would run."""
        request = api.TasksRequest(job=self.name, generation=self.generation, only_failed=failed)
        tasks: list[api.TasksResponse.Task] = []
        while True:
            page = self._client.call(request)
            tasks += page.tasks
            if not page.HasField("next_index"):
                return tasks
            request.from_index = page.next_index

    def address(self, role: str, replica: int = 0, *, port: bool = False, timeout: Span | None = None) -> str:
        """Wait until a replica runs, and return the address of its rank 0, as muster.address does inside the job."""
        return role_address(self._client, self.name, role, replica, port, timeout)

    def _change(self, request: api.ChangeJobRequest) -> api.ChangeJobResponse:
        request.job, request.generation = self.name, self.generation
        return self._client.call(request)

    def _view(self, read: Callable[[api.JobsRequest], api.JobsResponse]) -> api.JobView:
        views = read(api.JobsRequest(job=self.name, generation=self.generation)).jobs
        if not views:
            raise NotFound(f"job {self.name} is gone: it was deleted or replaced, or an older backup was restored", api.REASON_NOT_FOUND)
        return views[0]

    def _print(self, output: TextIO, view: api.JobView, deadline: float) -> None:
        """Tag the lines as the command does. A job of one world looks like that world."""
        has_one_world = not view.is_array and [role.replicas for role in view.roles] == [1]
        is_plain = has_one_world and max_size(view.spec.roles[0].world) == 1
        for line in JobReader(self, True, report, deadline).lines(None):
            shown = line.text
            if not is_plain:
                part = "" if has_one_world else line.world.removeprefix(self.name + "-") + "/"
                shown = f"[{part}{line.rank}] {shown}" + ("" if shown.endswith(("\n", "\r")) else "\n")
            write(output, shown)


def _exit_code(job: api.JobView) -> int | None:
    if job.condition.status not in ENDED:
        return None
    has_failed = job.condition.status == api.STATUS_FAILED  # otherwise the job has survived its first cause
    return exit_code(api.WorldView(condition=job.condition, first_cause=job.first_cause if has_failed else None))


def role_address(client: Caller, job: str, role: str, replica: int, port: bool, timeout: Span | None) -> str:
    request = api.RoleAddressRequest(job=job, role=text("role", role), replica=replica)
    deadline, pause = deadline_of(timeout), pauses(0.05, 0.5)
    while not (answer := read_patiently(client._transport, request, client.timeout, deadline)).address:
        if time.monotonic() >= deadline:
            raise Timeout(f"replica {replica} of role {role} has no address yet: it is not running; see 'muster explain {job}'")
        client._transport.closed.wait(next(pause))
    if not port:
        return answer.address
    return f"[{answer.address}]:{answer.port}" if ":" in answer.address else f"{answer.address}:{answer.port}"
