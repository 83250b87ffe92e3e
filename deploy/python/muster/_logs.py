"""The output of ranks, as lines."""

from __future__ import annotations

import codecs
import math
import time
import warnings
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import TypeVar, cast

from . import api
from ._errors import Refused, Timeout, Unavailable
from ._transport import Transport, pauses

_R = TypeVar("_R")
# A longer line is passed on in parts, so that output without line ends takes bounded memory.
_MAX_LINE = 64 << 10


@dataclass(frozen=True)
class LogLine:
    """A line of a rank's output. str() returns its text without the line end.

    data has the bytes as the program wrote them, with the LF, CR or CR LF. The last line may lack
    an end, and so do the parts of a line of more than 64 KiB. world tells the worlds of a job apart.
    """

    rank: int
    data: bytes
    world: str = field(default="", compare=False)

    @property
    def text(self) -> str:
        """The line with its end, and with U+FFFD for bytes that are not UTF-8."""
        return self.data.decode(errors="replace")

    def __str__(self) -> str:
        return self.text.rstrip("\r\n")


def read_patiently(transport: Transport, request: api.Request[_R], timeout: float, deadline: float) -> _R:
    """Repeat a read through outages, until the client is closed or a deadline raises Timeout."""
    while True:
        try:
            # Even a deadline that has passed leaves the time for one answer.
            return cast(_R, transport.call(request, min(timeout, max(deadline - time.monotonic(), 1))))
        except Unavailable as error:
            if transport.closed.wait(0.05):
                raise
            if time.monotonic() >= deadline:
                raise Timeout(str(error)) from None


class Reader:
    """One pass over the output. The cursor is in the request, so any leader can continue it."""

    def __init__(self, transport: Transport, request: api.LogsRequest, timeout: float, on_note: Callable[[str], object] | None) -> None:
        self._transport, self.request, self._timeout = transport, request, timeout
        self._on_note = on_note or warn
        self._noted: set[str] = set()
        self._unfinished: dict[tuple[str, int], bytes] = {}  # by world and rank
        self.more = self.ended = False  # as of the last page
        self.has_read = False  # any output

    def lines(self, page: api.LogsResponse, follow: bool, deadline: float = math.inf) -> Iterator[LogLine]:
        """Yield the lines of the first page, and of those after it."""
        pause = pauses(0.01, 0.25)
        while True:
            yield from self.take(page, follow)
            if self.ended:
                return
            if time.monotonic() >= deadline:
                raise Timeout(f"the output of world {self.request.world} has not ended")
            if not page.more:
                self._transport.closed.wait(next(pause))
            if follow:
                page = read_patiently(self._transport, self.request, self._timeout, deadline)
            else:
                page = self._transport.call(self.request, self._timeout)

    def take(self, page: api.LogsResponse, follow: bool) -> Iterator[LogLine]:
        """Yield the lines that a page completes, and move the request past it."""
        self._pass_notes(page)
        for chunk in page.chunks:
            self.has_read = True
            if not follow and self._source(chunk) not in self._unfinished:  # the rank before is complete
                yield from self._flush()
            yield from self._split(chunk)
        self.request.cursor, self.more, self.ended = page.cursor, page.more, not page.more and (page.ended or not follow)
        if self.ended:
            yield from self._flush()

    def _pass_notes(self, page: api.LogsResponse) -> None:
        for note in page.notes:
            if note not in self._noted:
                self._noted.add(note)
                self._on_note(note)

    def _source(self, chunk: api.LogsResponse.Chunk) -> tuple[str, int]:
        return chunk.world or self.request.world, chunk.rank

    def _split(self, chunk: api.LogsResponse.Chunk) -> Iterator[LogLine]:
        world, rank = source = self._source(chunk)
        lines = (self._unfinished.pop(source, b"") + chunk.data).splitlines(keepends=True)
        # A final CR waits too, since an LF may follow it.
        rest = lines.pop() if lines and not lines[-1].endswith(b"\n") else b""
        if len(rest) > _MAX_LINE:
            _, whole = codecs.utf_8_decode(rest, "replace", False)  # up to a character that is cut off
            lines.append(rest[:whole])
            rest = rest[whole:]
        if rest:
            self._unfinished[source] = rest
        return (LogLine(rank, line, world) for line in lines)

    def _flush(self) -> Iterator[LogLine]:
        unfinished, self._unfinished = self._unfinished, {}
        return (LogLine(rank, rest, world) for (world, rank), rest in sorted(unfinished.items()))


def forgotten_lines(
    transport: Transport, request: api.LogsRequest, timeout: float, on_note: Callable[[str], object] | None
) -> Iterator[LogLine] | None:
    """Return the output of the worlds that only hosts still have; None if there is none, or if the cluster cannot read it."""
    request.forgotten = True
    try:
        page = transport.call(request, timeout)
    except Refused as refused:
        if refused.reason in (api.REASON_NOT_FOUND, api.REASON_UNSUPPORTED):
            return None
        raise
    return Reader(transport, request, timeout, on_note).lines(page, follow=False) if page.chunks or page.more else None


def warn(note: str) -> None:
    warnings.warn(note, RuntimeWarning, stacklevel=5)  # the loop that reads the lines
