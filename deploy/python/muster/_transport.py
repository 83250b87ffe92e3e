"""Connections to the servers, and calls that are repeated until a leader answers."""

from __future__ import annotations

import contextlib
import copy
import functools
import hashlib
import os
import random
import re
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

import grpc
from google.protobuf.any_pb2 import Any as Detail
from google.protobuf.message import DecodeError

from . import _input, _version, api
from ._errors import ConfigError, Denied, Error, NotFound, Refused, Unavailable, Untrusted
from ._identity import Identity, split
from ._unix_login import NoToken

# The errors of one attempt.
FAILURES = (grpc.RpcError, OSError, Untrusted)
# Seconds that an attempt may take before another server is tried. The limit doubles when it is reached.
FIRST_ATTEMPT, _LONGEST_ATTEMPT = 2.0, 16.0
# A server may wait for hosts for five seconds before it answers with their output.
_FIRST_ATTEMPT_OF = {"LogsRequest": 8.0, "StatsRequest": 8.0}
# A server can give these refusals in place of the remembered answer, so an earlier attempt may have been applied.
_INCONCLUSIVE = (
    api.REASON_UNSPECIFIED, api.REASON_REQUEST_TOO_OLD, api.REASON_UNKNOWN_CALLER, api.REASON_NOT_ALLOWED, api.REASON_NOT_FOUND,
    api.REASON_INVALID, api.REASON_UNSUPPORTED, api.REASON_REQUEST_ID_REUSED, api.REASON_INTERNAL,
)
# The number of retries with an unknown credential, which a follower may not have yet.
_MAX_UNRECOGNIZED = 4
# Seconds for which calls reuse a connection. Only a new one notices a rotation of the secret.
_MAX_AGE = 30.0
_MAX_SERVERS = 32
# Trailers with the servers. A node that has no leader, or was removed, sends the second one.
_SERVERS, _FORMER_SERVERS = "muster-servers", "muster-former-servers"
_ADDRESS = re.compile(r"[\w.:%\[\]-]{1,255}:\d{1,5}", re.ASCII)
_READS = {
    name + "Request" for name in
    "Explain FindArchive FindJob FindLeader History Hosts Jobs List ListJobs Logs Queue RoleAddress Stats Status Tasks Teams Usage "
    "View ViewStop WhoAmI WorldSupervision".split()
}
# A read that only serves to learn the number of the state.
NUMBER_PROBE = api.ViewRequest(worlds=["_"], omit_procs=True)
_BUSY = {api.REASON_FULL, api.REASON_DISK, api.REASON_RESTORING}
_TRANSIENT = {"UNAVAILABLE", "DEADLINE_EXCEEDED", "CANCELLED", "ABORTED"}
_DEFINITE = {"INVALID_ARGUMENT", "PERMISSION_DENIED", "UNAUTHENTICATED", "UNIMPLEMENTED"}


def pauses(first: float = 0.02, longest: float = 0.25) -> Iterator[float]:
    while True:
        yield first * random.SystemRandom().uniform(0.5, 1)  # the program's own generator stays untouched
        first = min(2 * first, longest)


def _addresses(servers: Iterable[str]) -> list[str]:
    return list(filter(_ADDRESS.fullmatch, servers))[:_MAX_SERVERS]


class Failure:
    """The failure of one attempt. Its refusal is empty unless a server has sent one."""

    def __init__(self, cause: Any) -> None:
        self.code, self.text, self.refusal = "UNAVAILABLE", str(cause), api.Refusal()
        if isinstance(cause, grpc.RpcError):
            self.code, self.text = cause.code().name, cause.details()
            status = dict(cause.trailing_metadata() or ()).get("grpc-status-details-bin", b"")
            with contextlib.suppress(DecodeError):
                for detail in api._Status.FromString(status).details:
                    Detail.FromString(detail).Unpack(self.refusal)
        elif isinstance(cause, NoToken) and cause.is_final:
            self.code, self.refusal = "UNAUTHENTICATED", api.Refusal(reason=api.REASON_UNKNOWN_CALLER, final=True)
        elif isinstance(cause, NoToken):
            self.refusal.reason = api.REASON_NOT_SERVING
        self.reason = self.refusal.reason
        self.denied = self.refusal.final or self.code == "PERMISSION_DENIED"
        self.transient = self.code in _TRANSIENT or self.reason in _BUSY
        self.unknown = self.reason == api.REASON_OUTCOME_UNKNOWN if self.reason else self.code not in _DEFINITE

    def error(self, operation: str, unknown: bool = False) -> Error:
        text = f"{operation} failed: {self.text}" + ("; the request may have been applied" if unknown else "")
        kind = {"NOT_FOUND": NotFound, "UNAUTHENTICATED": Denied, "PERMISSION_DENIED": Denied}.get(self.code, Refused)
        error = Unavailable(text + "; check 'muster status'") if self.transient else kind(text, self.reason)
        if isinstance(error, Refused):
            error._code = self.refusal.detail.code
        error.outcome_unknown = unknown
        return error


class Connection:
    """A channel to a server that has answered. grpcio closes it when its last user drops it."""

    def __init__(self, transport: Transport, address: str, timeout: float) -> None:
        self._transport, self.expires = transport, time.monotonic() + _MAX_AGE
        self._rules = 0  # that the server has reported; a failure or _MAX_AGE ends the connection, and this knowledge
        self.channel, self.pin = transport.identity.dial(address, timeout)
        transport.identity.follow(address, self.pin, self.call(api.WhoAmIRequest(), timeout).authority, timeout)

    def _metadata(self, timeout: float = FIRST_ATTEMPT) -> list[tuple[str, str]]:
        token = self._transport.identity.token(min(timeout, FIRST_ATTEMPT)) if self.pin else ""
        return [_version.METADATA, *([("authorization", "Bearer " + token)] if token else [])]

    def check(self, request: Any, timeout: float) -> None:
        """Raise Refused or ConnectionError unless the server follows the rules that a request needs."""
        self._rules = _version.check(request, self._rules, functools.partial(self.call, timeout=timeout))

    def call(self, request: Any, timeout: float) -> Any:
        path, response = api._methods[type(request).__name__]
        metadata = [*self._metadata(timeout), (_SERVERS, ",".join(self._transport.present) or "-")]
        method = self.channel.unary_unary(path, None, response.FromString)
        answer, call = method.with_call(request.SerializeToString(), timeout, metadata)
        self._transport.read_trailer(call)
        return answer

    def stream(self, kind: Any, requests: Iterator[Any]) -> Any:
        path, response = api._methods[kind.__name__]
        return self.channel.stream_stream(path, kind.SerializeToString, response.FromString)(requests, metadata=self._metadata())

    def send(self, kind: Any, requests: Iterator[Any]) -> Any:
        """Stream requests from another thread, and return the future of their one answer."""
        path, response = api._methods[kind.__name__]
        return self.channel.stream_unary(path, kind.SerializeToString, response.FromString).future(requests, metadata=self._metadata())


class ServersFile:
    """The servers that clients with the same addresses have learned. The command line shares the file."""

    def __init__(self, configured: list[str]) -> None:
        key = ",".join(configured)
        self._head, self._path = key + "\n", Path(_input.config_path("servers/" + hashlib.sha256(key.encode()).hexdigest()[:16]))
        self.servers: list[str] = []
        with contextlib.suppress(ConfigError):  # they are only hints
            if (text := _input.read(self._path)).startswith(self._head):
                self.servers = _addresses(split(text.removeprefix(self._head)))

    def store(self, servers: list[str]) -> None:
        if servers == self.servers:
            return
        self.servers = servers
        with contextlib.suppress(OSError):
            self._path.parent.parent.mkdir(0o700, parents=True, exist_ok=True)
            self._path.parent.mkdir(0o700, exist_ok=True)
            with tempfile.TemporaryDirectory(dir=self._path.parent) as scratch:
                Path(scratch, "new").write_text(self._head + ",".join(servers) + "\n")
                os.replace(Path(scratch, "new"), self._path)


class Transport:
    """The servers of one cluster. Safe for concurrent use."""

    def __init__(self, servers: list[str], identity: Identity, remember: bool = False) -> None:
        if not servers or not all(map(_ADDRESS.fullmatch, servers)):
            raise ConfigError(f"cannot connect: the servers are {servers}; give host:port in servers or MUSTER_SERVERS")
        self.identity = identity
        self.closed = threading.Event()
        self.number = 0  # the greatest in any answer
        self.leader = api.LeaderHint()  # the newest that any server has named
        self.present: list[str] = []  # the servers that the cluster has named last
        self._file = ServersFile(servers) if remember else None
        self._former = self._file.servers if self._file else []
        self._configured = servers
        self._preferred = (self._former or servers)[0]
        self._connections: dict[str, Connection] = {}
        self._lock = threading.Lock()

    def close(self) -> None:
        self.closed.set()
        if self.identity.unix:
            self.identity.unix.closed.set()
        self._connections = {}

    def for_request(self, request: Any, timeout: float) -> Transport:
        """Return the transport that has the credential for a request. Only a rank may have a second one."""
        return self

    def servers(self) -> list[str]:
        """Return all addresses. The configured ones stay, since the others may be unreachable here."""
        return list(dict.fromkeys(filter(None, [*self.present, *self._former, *self._configured, self.leader.address])))

    def learn(self, servers: Iterable[str]) -> None:
        if present := _addresses(servers):
            self.present, self._former = present, []
            if self._file:
                self._file.store(present)

    def read_trailer(self, call: Any) -> None:
        trailer = dict(call.trailing_metadata() or ())
        self._former = _addresses(trailer.get(_FORMER_SERVERS, "").split(",")) or self._former
        self.learn(trailer.get(_SERVERS, "").split(","))

    def observe(self, number: int) -> None:
        with self._lock:
            self.number = max(self.number, number)

    def follow(self, hint: api.LeaderHint) -> bool:
        """Adopt a leader. Report False if a newer one is known."""
        with self._lock:
            new, old = (hint.epoch, hint.raft_term), (self.leader.epoch, self.leader.raft_term)
            if new > old and _ADDRESS.fullmatch(hint.address):
                self.leader, self._preferred = hint, hint.address
            return new >= old

    def route(self) -> Iterator[str]:
        """Yield the address for each attempt: a leader that has just become known, or the next server."""
        address = self._preferred
        while True:
            leader = self.leader
            yield address
            servers = self.servers()
            if self.leader is not leader and self.leader.address != address:
                address = self.leader.address
            else:
                address = servers[(servers.index(address) + 1) % len(servers) if address in servers else 0]

    def connect(self, address: str, timeout: float, fresh: bool = False) -> Connection:
        connection = self._connections.get(address)
        if fresh or not connection or connection.pin not in ("", self.identity.pin) or time.monotonic() > connection.expires:
            connection = self._connections[address] = Connection(self, address, timeout)
        return connection

    def failed(self, address: str, cause: Exception) -> Failure:
        failure = Failure(cause)
        if isinstance(cause, grpc.RpcError):
            self.read_trailer(cause)
        self.observe(failure.refusal.number)
        self.follow(failure.refusal.leader)
        if not failure.reason:
            failure.text = f"{address}: {failure.text}"
        if failure.reason in (0, api.REASON_UNKNOWN_CALLER):
            self._connections.pop(address, None)
        if failure.reason == api.REASON_UNKNOWN_CALLER and self.identity.unix:
            self.identity.unix.doubt()
        return failure

    def find_leader(self, silent: str, timeout: float) -> None:
        """Query the servers other than a silent one until one names a newer leader."""
        known = self.leader
        for address in self.servers():
            if address != silent and self.leader is known:
                try:
                    self.follow(self.connect(address, timeout).call(api.FindLeaderRequest(), timeout).leader)
                except FAILURES as cause:
                    self.failed(address, cause)

    def call(self, request: Any, timeout: float, stale_is_final: bool = False, cancelled: Callable[[], bool] = lambda: False) -> Any:
        """Send a request until a server answers it or refuses it for good. It is applied at most once."""
        deadline = time.monotonic() + timeout
        request, name = copy.deepcopy(request), type(request).__name__
        operation = name.removesuffix("Request")
        meta = getattr(request, "meta", request if hasattr(request, "issued") else None)
        if isinstance(meta, api.RequestMeta):
            meta.id = meta.id or os.urandom(16)
        if meta is not None:
            meta.issued = meta.issued or max(self.number, 1)  # a refusal corrects a number that is too old
        once = meta is None and name not in _READS

        limit, unknown, unrecognized = _FIRST_ATTEMPT_OF.get(name, FIRST_ATTEMPT), False, 0
        untrusted: set[str] = set()
        route, short, long = self.route(), pauses(), pauses(0.1, 2)
        failure = Failure("the client is closed")
        while not self.closed.is_set():
            address, sent = next(route), False
            try:
                connection = self.connect(address, max(min(limit, deadline - time.monotonic()), 0.01), fresh=once)
                connection.check(request, max(min(limit, deadline - time.monotonic()), 0.01))
                sent, left = True, deadline - time.monotonic()
                answer = connection.call(request, min(3600 if once else limit, left))
                self._preferred = address
                self.observe(getattr(answer, "number", 0))
                return answer
            except FAILURES as cause:
                failure = self.failed(address, cause)
                if isinstance(cause, Untrusted):
                    untrusted.add(address)
                    if untrusted.issuperset(self.servers()) and not unknown:
                        raise
            unknown = unknown or sent and failure.unknown and name not in _READS
            renew = {api.REASON_STALE: not stale_is_final, api.REASON_REQUEST_TOO_OLD: not unknown}.get(failure.reason)
            if renew and meta is not None and failure.refusal.number > meta.issued:
                meta.issued = failure.refusal.number  # no attempt has been applied
            elif failure.code == "UNAUTHENTICATED" and not failure.denied and unrecognized < _MAX_UNRECOGNIZED:
                unrecognized += 1
            elif not failure.transient:
                if failure.reason not in _INCONCLUSIVE:
                    unknown = False  # a rule refused the request id, so no earlier attempt was applied
                break
            if failure.code == "DEADLINE_EXCEEDED":
                limit = min(2 * limit, _LONGEST_ATTEMPT)
            pause = next(long if failure.reason in _BUSY else short)
            if unknown and once or time.monotonic() + pause >= deadline or cancelled():
                break
            self.closed.wait(pause)
        raise failure.error(operation, unknown)
