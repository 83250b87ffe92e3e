"""The part of a Client that jobs use. Client creates jobs, so their modules cannot import it."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Protocol, TypeVar

from . import api
from ._logs import LogLine
from ._transport import Transport

_R = TypeVar("_R")


class Caller(Protocol):
    timeout: float
    _transport: Transport

    def call(self, request: api.Request[_R]) -> _R: ...

    def requeue(self, world: str, *, hold: bool = False) -> api.RestartResponse: ...

    def logs(
        self,
        world: str,
        rank: int | None,
        *,
        follow: bool,
        attempt: int,
        generation: int,
        lines: int | None,
        on_note: Callable[[str], object] | None,
    ) -> Iterator[LogLine]: ...


def is_open(client: Caller) -> bool:
    """Report whether the cluster is open, so that requests travel without TLS."""
    if not client._transport.identity._insecure:
        return False
    return not any(node.security.secured for node in client.call(api.StatusRequest(local=True)).nodes)
