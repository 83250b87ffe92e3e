"""Storing the frozen copy of a directory in the cluster."""

from __future__ import annotations

import contextlib
import math
import tempfile
import threading
import time
import warnings
from collections.abc import Callable, Iterator
from typing import IO, Literal, TypeAlias

import grpc

from . import api
from ._archive import Listing
from ._errors import Unavailable, UploadError
from ._input import StrPath, local_path
from ._transport import FAILURES, FIRST_ATTEMPT, Connection, Failure, Transport, pauses

Progress: TypeAlias = Callable[[Literal["pack", "send"], int, int], object]

_PIECE = 64 << 10
# Seconds after which an attempt that moves no data ends, since the disk of its server may hang.
_STALL = 60.0
# Seconds that the servers may take to copy an archive among themselves.
_REPLICATION = 360.0
# Seconds between two reports of progress while an archive is sent.
_REPORT_INTERVAL = 0.1


class _CallbackError(Exception):
    """Carries an error of the caller's callback past the handlers for disks and networks."""

    def __init__(self, error: Exception) -> None:
        self.error = error


def upload_directory(transport: Transport, directory: StrPath, timeout: float, on_progress: Progress | None) -> api.Upload:
    """Store a directory, unless the cluster has it. timeout limits failures, and not a transfer that advances."""

    def progress(step: Literal["pack", "send"], done: int, total: int) -> None:
        try:
            if on_progress:
                on_progress(step, done, total)
        except Exception as error:
            raise _CallbackError(error) from None

    transport = transport.for_request(api.UploadArchiveRequest(), timeout)
    path, limit = local_path(directory), transport.call(api.FindArchiveRequest(), timeout).max_unpacked_bytes
    try:
        listing = Listing(path, limit)
        with tempfile.TemporaryFile() as packed:  # it has no name, so even a kill leaves nothing behind
            archive = listing.pack(packed, lambda read: progress("pack", read, listing.size))
            for note in listing.notes:
                warnings.warn(f"upload of {path}: {note}", RuntimeWarning, stacklevel=3)
            if not transport.call(api.FindArchiveRequest(hash=archive.hash), timeout).stored:
                _Transfer(transport, archive, packed, lambda sent: progress("send", sent, archive.bytes)).run(timeout)
    except UploadError as error:
        raise UploadError(f"cannot upload {path}: {error}") from None
    except OSError as error:
        raise UploadError(f"cannot pack {path}: {error.strerror}; set TMPDIR to another directory") from None
    except _CallbackError as carrier:
        raise carrier.error from None
    return api.Upload(hash=archive.hash)


class _Transfer:
    """Sends an archive to any server. Each attempt has its own connection, so no heartbeat waits behind the data."""

    def __init__(self, transport: Transport, archive: api.Archive, packed: IO[bytes], progress: Callable[[int], None]) -> None:
        self._transport, self._archive, self._packed, self._progress = transport, archive, packed, progress
        self._lock = threading.Lock()  # a thread of an earlier attempt may still read

    def run(self, patience: float) -> None:
        """Try the servers in rounds, until one succeeds or refuses for good."""
        transport, deadline, connect_within = self._transport, math.inf, FIRST_ATTEMPT
        failure = Failure("there is no server")
        for pause in pauses(0.1, 2):
            curable = False
            # The leader comes last, since it has the heartbeats to serve.
            for address in sorted(transport.servers(), key=lambda address: address == transport.leader.address):
                try:
                    return self._attempt(Connection(transport, address, connect_within))
                except FAILURES as cause:
                    latest = transport.failed(address, cause)
                failure = latest if latest.reason or not failure.reason else failure  # a refusal says more than silence
                # Another server may have room, but waiting does not help this one.
                is_local = latest.reason == api.REASON_DISK
                may_pass = latest.transient or latest.code == "UNAUTHENTICATED"  # a follower may not have a new token yet
                if latest.denied or not is_local and not may_pass:
                    raise latest.error("UploadArchive")
                curable = curable or not is_local
                deadline = min(deadline, time.monotonic() + patience)
            connect_within = min(2 * connect_within, _STALL)
            if not curable or time.monotonic() + pause >= deadline or transport.closed.wait(pause):
                raise failure.error("UploadArchive")

    def _attempt(self, connection: Connection) -> None:
        sent, moved = 0, time.monotonic()

        def messages() -> Iterator[api.UploadArchiveRequest]:
            nonlocal sent, moved
            yield api.UploadArchiveRequest(archive=self._archive)
            while piece := self._read(sent):
                yield api.UploadArchiveRequest(data=piece)
                sent, moved = sent + len(piece), time.monotonic()

        call = connection.send(api.UploadArchiveRequest, messages())
        try:
            while not self._transport.closed.is_set():
                with contextlib.suppress(grpc.FutureTimeoutError):
                    call.result(_REPORT_INTERVAL)
                    return self._progress(self._archive.bytes)
                self._progress(sent)
                if time.monotonic() - moved > (_STALL if sent < self._archive.bytes else _REPLICATION):
                    raise TimeoutError("the server has stopped responding")
            raise Unavailable("UploadArchive failed: the client is closed")
        finally:
            call.cancel()

    def _read(self, offset: int) -> bytes:
        """Run in a thread of grpcio. After a failure the server refuses the archive as cut off."""
        with self._lock, contextlib.suppress(ValueError, OSError):  # the file is closed once the caller has left
            self._packed.seek(offset)
            return self._packed.read(_PIECE)
        return b""
