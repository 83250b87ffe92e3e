"""The output of all worlds of a job, also of those that start later."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator
from typing import Protocol, TypeVar

from . import api
from ._caller import Caller
from ._errors import NotFound, Timeout
from ._handle import ENDED
from ._job import MAX_FOLLOWED, max_size
from ._logs import LogLine, Reader, forgotten_lines, read_patiently, warn
from ._transport import pauses

_R = TypeVar("_R")
# A search for new worlds begins with a small page, since it mostly finds none.
_FIRST_PAGE, _LATER_PAGE = 8, 1000


class _Source(Protocol):
    """The part of a JobSet that its reader uses."""

    name: str
    generation: int
    _client: Caller

    def _view(self, read: Callable[[api.JobsRequest], api.JobsResponse]) -> api.JobView: ...


class JobReader:
    """One pass over the output of a job."""

    def __init__(self, job: _Source, follow: bool, on_note: Callable[[str], object] | None, deadline: float = math.inf) -> None:
        self._job, self._client, self._follow, self._deadline = job, job._client, follow, deadline
        self._on_note = on_note or warn
        self._newest = 0  # the greatest generation among the worlds so far
        self._seen: set[str] = set()  # their names

    def lines(self, last_lines: int | None) -> Iterator[LogLine]:
        """Yield the lines of the latest world of each replica, and to follow, those of all later worlds."""
        job, pause = self._job._view(self._call), pauses(0.01, 0.25)
        latest = {world.world: world for world in self._new_worlds(job)}
        readers = [self._reader(world, last_lines) for world in latest.values()]
        yield from self._forgotten(job, last_lines)
        while not self._follow and readers:
            yield from self._page(readers[0])
            if not readers[0].more:
                del readers[0]
        while self._follow:
            for reader in readers:  # one page each, so that a world that writes much delays no other
                yield from self._page(reader)
            readers = [reader for reader in readers if not reader.ended]
            if job.condition.status in ENDED and not readers:
                break
            if time.monotonic() >= self._deadline:
                raise Timeout(f"the output of job {job.job} has not ended")
            if not any(reader.more for reader in readers):
                self._client._transport.closed.wait(next(pause))
            job = self._job._view(self._call)  # first: if it has ended, no world can follow those that are listed now
            readers += [self._reader(world, None) for world in self._new_worlds(job)]
        yield from self._forgotten(job, None if self._follow else last_lines)

    def _forgotten(self, job: api.JobView, last_lines: int | None) -> Iterator[LogLine]:
        """Yield the lines of the worlds that the cluster has dropped before they were listed."""
        if sum(role.completed + role.failed + role.running for role in job.roles) <= len(self._seen):
            return
        request = api.LogsRequest(world=job.job, generation=job.generation, last_lines=last_lines)
        seen = set(self._seen)
        for line in forgotten_lines(self._client._transport, request, self._client.timeout, self._on_note) or ():
            if line.world not in seen:
                self._seen.add(line.world)
                yield line

    def _call(self, request: api.Request[_R]) -> _R:
        if not self._follow:
            return self._client.call(request)
        return read_patiently(self._client._transport, request, self._client.timeout, self._deadline)

    def _new_worlds(self, job: api.JobView) -> list[api.WorldView]:
        """Return the worlds that were created since the last call, by role, replica and age."""
        found = [world for world in self._newer_worlds() if world.replica.generation == job.generation]
        self._newest = max([self._newest, *(world.generation for world in found)])
        self._seen.update(world.world for world in found)
        roles = [role.name for role in job.roles]
        return sorted(found, key=lambda world: (roles.index(world.replica.role), world.replica.number, world.generation))

    def _newer_worlds(self) -> Iterator[api.WorldView]:
        request = api.ViewRequest(job=self._job.name, include_ended=True, omit_procs=True, order=api.ViewRequest.ORDER_NEWEST)
        request.page_size = _FIRST_PAGE
        while True:
            page = self._call(request)
            for world in page.worlds:
                if world.generation <= self._newest or world.replica.generation < self._job.generation:
                    return
                yield world
            if not page.next_page_token:
                return
            request.page_token, request.page_size = page.next_page_token, _LATER_PAGE

    def _reader(self, world: api.WorldView, last_lines: int | None) -> Reader:
        def on_note(note: str) -> None:
            self._on_note(f"{world.world}: {note}")

        request = api.LogsRequest(world=world.world, generation=world.generation, last_lines=last_lines)
        if self._follow and max_size(world.spec) > MAX_FOLLOWED:
            on_note(f"showing only rank 0; 'muster logs {world.world}/RANK' shows another one")
            request.rank = 0
        return Reader(self._client._transport, request, self._client.timeout, on_note)

    def _page(self, reader: Reader) -> Iterator[LogLine]:
        try:
            page = self._call(reader.request)
        except NotFound:
            page = api.LogsResponse(ended=True, notes=["its record was dropped while its output was read; read it again"])
            if not reader.has_read:
                self._seen.discard(reader.request.world)  # _forgotten reads it
                page = api.LogsResponse(ended=True)
        return reader.take(page, self._follow)
