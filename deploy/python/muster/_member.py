"""Membership in a world. One thread per member sends its heartbeats and receives its orders."""

from __future__ import annotations

import atexit
import contextlib
import logging
import math
import os
import queue
import random
import socket
import threading
import time
from collections.abc import Callable, Mapping
from typing import Any

import grpc

from . import _program, _stop, api
from ._client import Client
from ._errors import ConfigError, Ended, Error, Refused, Unavailable
from ._input import Duration, StrPath, seconds, text
from ._settings import to_labels
from ._stop import Stop
from ._transport import FAILURES, FIRST_ATTEMPT, Connection, pauses

_log = logging.getLogger("muster")
# A leader sends something every 250 ms. After each _SILENCE seconds without it, the member queries
# the other servers. After _MAX_SILENCES of them, it opens another session in any case.
_SILENCE, _MAX_SILENCES = 0.75, 4
# Seconds between attempts while the cluster is too old. Each costs a status of all servers, and a warning.
_UPGRADE_PAUSE = 2.0


def _now() -> float:
    """Return the time on the clock of leases. Unlike time.monotonic(), it advances while the machine is suspended."""
    if not hasattr(time, "clock_gettime"):
        return time.monotonic()
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))  # on macOS, the latter advances


def join(
    world: str = "", rank: int = 0, *, address: str = "", labels: Mapping[str, StrPath] | None = None, key: str = "",
    take_over: bool = False, on_stop: Callable[[Stop], object] | None = None, client: Client | None = None,
) -> Member:
    """Join a world as a rank. A program that Muster has started needs no arguments.

    address, "scheme:rest", is where others reach this member. While its lease runs, the rank can
    only be joined with the same key, by default the machine's name, or with take_over. on_stop is
    called once, in a thread of its own, when the member should stop. From now on SIGTERM counts as
    such a request, if this is the main thread and the program has no handler for it.
    """
    machine = socket.gethostname()
    request = api.JoinRequest(
        world=text("world", world), rank=rank, role=api.ROLE_WORKER, mode=api.MODE_MANAGED_BY_SYSTEM, machine=machine,
        key=text("key", key) or machine, address=text("address", address), labels=to_labels(labels), take_over=take_over,
    )
    if not world:
        if not _program.hosted():
            raise ConfigError("cannot join: this program was not started by Muster; give the world and the rank")
        request.world, request.rank, request.generation = _program.world(), _program.rank(), _program.generation()
        setattr(request, "pass", os.environ.get("MUSTER_TOKEN", ""))
    member = Member(client, request, on_stop)
    _stop.catch_sigterm()
    return member


class Member:
    """A membership, which join() returns. It survives leader changes, and joins again if it expires.

    At the end of a `with` block the member completes. After an exception it fails, and after a
    request to stop it leaves. If it had lost its rank, the block raises its error.
    """

    def __init__(self, client: Client | None, request: api.JoinRequest, on_stop: Callable[[Stop], object] | None) -> None:
        self.client = client or Client()
        self.world, self.rank = request.world, request.rank
        self.error: Error | None = None  # why the member has lost its rank
        self._owns_client, self._pid = client is None, os.getpid()
        self._transport, self._request = self.client._transport, request
        self._hosted = bool(getattr(request, "pass"))
        self._progress_path = os.environ.get("MUSTER_PROGRESS", "") if self._hosted else ""
        self._highest = 0  # the highest accepted order
        self._operations: list[int] = []  # that have ordered a stop
        self._report: api.ProcReport | None = None  # of the end; only set by the program
        self._spread = 0.0  # seconds over which members return to a new leader
        self._done, self._ending = threading.Event(), threading.Lock()
        self._inbox: queue.SimpleQueue[Any] = queue.SimpleQueue()  # of the present session; None wakes it
        self._join(self.client.timeout)

        self._latch = _stop.Latch()
        _stop.process.listen(self._latch.set)
        self._callback = _stop.Callback(self._latch, on_stop) if on_stop else None
        self._thread = threading.Thread(target=self._run, name="muster session", daemon=True)
        self._thread.start()
        atexit.register(self._at_exit)

    @property
    def incarnation(self) -> int:
        """The number that identifies this holder of the rank. It grows when the member joins again."""
        return self._joined.proc.incarnation

    @property
    def lease(self) -> float:
        """The time.monotonic() before which the member does not expire. Read it for each decision: a suspend moves it."""
        return time.monotonic() + (self._lease_end() - _now())

    @property
    def stopping(self) -> bool:
        """Whether the member was asked to stop, or has ended."""
        return self._latch.stop is not None

    def wait(self, timeout: Duration | None = None) -> Stop | None:
        """Wait until stopping is true. Return None after timeout seconds."""
        return self._latch.wait(None if timeout is None else seconds(timeout))

    def complete(self) -> None:
        """Report that the work is done, and end the member. For a hosted program, its exit code counts."""
        self._end(self.client.timeout, api.HEALTH_COMPLETED)

    def fail(self, cause: str) -> None:
        """Report a failure, and end the member. For a hosted program, its exit code counts."""
        self._end(self.client.timeout, api.HEALTH_FAILED, cause.encode(errors="replace")[:1024].decode(errors="ignore"))

    def leave(self) -> None:
        """Give up the rank, or report that an ordered stop is done, and end the member."""
        self._end(self.client.timeout)

    def __enter__(self) -> Member:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if error is not None and not (isinstance(error, SystemExit) and not error.code):
            with contextlib.suppress(Error):  # the program's own exception matters more
                self.fail(f"{type(error).__name__}: {error}")
        elif self.stopping:
            self.leave()
        else:
            self.complete()

    def _at_exit(self) -> None:
        with contextlib.suppress(Error):
            self._end(FIRST_ATTEMPT)

    def _end(self, timeout: float, health: int = 0, cause: str = "") -> None:
        """End the member, even if no leader answers. Only the first call counts, and none in a forked child."""
        if os.getpid() != self._pid:
            return
        if self._callback:
            self._callback.finish()
        if self._hosted:
            _stop.await_callbacks()  # the report ends the grace period, and a callback may still be saving
        if not self._ending.acquire(blocking=False):
            return
        atexit.unregister(self._at_exit)
        _stop.process.listeners.remove(self._latch.set)
        reports = self._operations or health and not self._hosted
        try:
            if reports:
                self._report = api.ProcReport(health=health, cause=cause)
                self._inbox.put(None)
                if not self._done.wait(timeout):
                    late = Unavailable("cannot report the outcome: no leader answered; the rank expires when its lease ends")
                    late.outcome_unknown = True
                    raise late
            self._halt()
            if self.error:
                raise self.error
            if not reports:
                self._transport.call(api.LeaveRequest(proc=self._joined.proc, nonce=self._nonce), timeout)
        except Refused as refused:
            if refused is self.error or refused.reason != api.REASON_UNKNOWN_CALLER:  # else it has ended with its credential
                raise
        finally:
            self._halt()
            self._latch.set(Stop("the member has ended"))
            if self._owns_client:
                self.client.close()

    def _halt(self) -> None:
        self._done.set()
        self._inbox.put(None)
        self._thread.join()

    def _join(self, timeout: float, **options: Any) -> None:
        request, sent = self._request, _now()
        request.nonce = os.urandom(16)
        self._joined: api.JoinResponse = self._transport.call(request, timeout, **options)
        self._nonce, self._contact = request.nonce, sent
        self._highest = max(self._highest, self._joined.highest_order)
        request.generation, request.epoch, request.take_over = self._joined.generation, self._joined.epoch, False

    def _adopt(self, settings: api.MemberSettings) -> None:
        """Follow the cluster's present settings. An orphan timeout below the lease could end a healthy member."""
        self._joined.orphan_ns = settings.orphan_ns and max(settings.orphan_ns, self._joined.timeouts.lease_ns)

    def _lease_end(self) -> float:
        return self._contact + self._joined.timeouts.lease_ns / 1e9

    def _note_ending(self, ending: str) -> None:
        """Leave the last line of the job's log file for the host, which does not see the order. The first order counts."""
        if ending and self._progress_path:
            with contextlib.suppress(OSError), open(self._progress_path + ".stop", "xb") as file:
                file.write(ending.encode())

    def _ask_to_stop(self, stop: Stop) -> None:
        if self._hosted:
            _stop.process.set(stop)  # a program that has joined gets orders instead of signals
        self._latch.set(stop)

    def _over(self) -> bool:
        """Report whether the thread is done. Raise Ended if the member cannot continue."""
        if self._done.is_set():
            return True
        if self._transport.closed.is_set():
            raise Ended(f"rank {self.rank} of {self.world} has ended: its client is closed")
        if 0 < (limit := self._joined.orphan_ns / 1e9) < _now() - self._contact:
            raise Ended(f"rank {self.rank} of {self.world} is orphaned: no leader has answered for {limit:g} s")
        return False

    def _run(self) -> None:
        try:
            self._run_sessions()
        except Exception as error:  # the program must not continue without heartbeats
            if not self._done.is_set() and not self._operations:
                self.error = error if isinstance(error, Error) else Error(f"the session failed: {error!r}")
                self._ask_to_stop(Stop(str(self.error)))
        finally:
            self._done.set()

    def _run_sessions(self) -> None:
        route, pause = self._transport.route(), pauses()
        while not self._over():
            address = next(route)
            session = _Session(self, address)
            try:
                session.run()
            except _Lapsed:
                route = self._transport.route()
            except _Rejoin as rejoin:
                self._rejoin(expired=rejoin.args[0] == api.Verdict.KIND_EXPIRED)
                route = self._transport.route()
            except Refused as refused:
                if refused.reason != api.REASON_UNSUPPORTED:
                    raise
                _log.warning("rank %d of %s waits for an upgrade: %s", self.rank, self.world, refused)
                self._done.wait(_UPGRADE_PAUSE)
            except FAILURES as cause:
                failure = self._transport.failed(address, cause)
                if failure.denied:
                    raise failure.error("Session") from None
                _log.debug("session ended: %s", failure.text)
            if session.leader:
                pause = pauses()
                self._done.wait(random.SystemRandom().uniform(0, min(self._spread, self._joined.timeouts.lease_ns / 4e9)))
            self._done.wait(next(pause))

    def _rejoin(self, expired: bool) -> None:
        _log.warning("rank %d of %s is rejoining: %s", self.rank, self.world, "it has expired" if expired else "the state was restored")
        try:
            self._join(math.inf, stale_is_final=expired, cancelled=self._over)
        except Refused as refused:
            # The next session decides these.
            if refused.reason not in (api.REASON_STALE, api.REASON_UNKNOWN_CALLER, api.REASON_UNSUPPORTED):
                raise


class _Rejoin(Exception):
    """Ends a session whose member must join again. Its argument is the kind of the verdict."""


class _Lapsed(Exception):
    """Ends a session that has received an order after the lease. The next session repeats the order if it still holds."""


def _run_of(rank: int) -> bytes:
    """Encode one rank as in RankRuns.runs."""
    return bytes([rank, 1]) if rank < 0x80 else bytes([rank & 0x7F | 0x80]) + _run_of(rank >> 7)


class _Session:
    """A stream to one server. It has its own connection, since the leader sends heartbeats per connection."""

    def __init__(self, member: Member, address: str) -> None:
        self.member, self.address, self.transport, self.proc = member, address, member._transport, member._joined.proc
        self.leader: api.LeaderHint | None = None  # before the welcome, the session obeys and reports nothing
        self.outbox: queue.SimpleQueue[api.SessionRequest | None] = queue.SimpleQueue()
        self.inbox: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self.began = _now()
        self.unacked: dict[int, float] = {}  # when each report was sent, by seq
        self.seq, self.answers = 0, 0
        self.last_seq, self.last_answer = 0, 0  # the report or answer that ends the member

    def run(self) -> None:
        member = self.member
        member._inbox = self.inbox
        connection = Connection(self.transport, self.address, FIRST_ATTEMPT)
        connection.check(api.SessionRequest(), FIRST_ATTEMPT)
        me = api.HelloMember(proc=self.proc, nonce=member._nonce, highest_order=member._highest)
        self.send(hello=api.Hello(epoch=member._joined.epoch, members=[me]))
        stream = connection.stream(api.SessionRequest, iter(self.outbox.get, None))
        receiver = threading.Thread(target=self.receive, args=[stream], name="muster receiver", daemon=True)
        receiver.start()
        try:
            self.loop()
        finally:
            stream.cancel()
            self.outbox.put(None)
            receiver.join()
            connection.channel.close()

    def send(self, **body: Any) -> None:
        self.outbox.put(api.SessionRequest(**body))

    def receive(self, stream: Any) -> None:
        try:
            for message in stream:
                self.inbox.put(message)
            self.inbox.put(ConnectionError("the server has ended the session"))
        except grpc.RpcError as error:
            self.inbox.put(error)

    def loop(self) -> None:
        interval = self.member._joined.timeouts.report_interval_ns / 1e9 or 2
        due, silent, silences = time.monotonic() + interval, time.monotonic() + _SILENCE, 0
        while not self.member._over() and (not self.leader or self.transport.follow(self.leader)):
            if self.leader:
                self.report_end()
            if time.monotonic() >= due:
                due = time.monotonic() + interval
                if self.leader:
                    self.heartbeat()
            try:
                message = self.inbox.get(timeout=max(min(due, silent) - time.monotonic(), 0))
            except queue.Empty:
                message = None
            if isinstance(message, Exception):
                raise message
            if message is not None:
                silent, silences = time.monotonic() + _SILENCE, 0
                self.handle(message)
            elif time.monotonic() >= silent:
                silent, silences = time.monotonic() + _SILENCE, silences + 1
                if silences >= _MAX_SILENCES:
                    raise ConnectionError("the server is not responding")
                self.transport.find_leader(self.address, _SILENCE)

    def report(self, **content: Any) -> None:
        self.seq += 1
        self.unacked[self.seq] = _now()
        self.send(report=api.SessionReport(seq=self.seq, **content))

    def heartbeat(self) -> None:
        self.report(alive=[api.RankRuns(world=self.proc.world, role=self.proc.role, runs=_run_of(self.proc.rank))])

    def report_end(self) -> None:
        end = self.member._report
        if end is None or self.last_seq or self.last_answer:
            return
        for operation in self.member._operations:
            self.last_answer = self.answers = self.answers + 1
            self.send(stop_result=api.StopResult(proc=self.proc, operation=operation))
        if not self.last_answer:
            self.report(reports=[api.ProcReport(proc=self.proc, health=end.health, cause=end.cause)])
            self.last_seq = self.seq

    def handle(self, message: api.SessionResponse) -> None:
        member, body = self.member, message.WhichOneof("body")
        if body is None:
            member._spread = message.return_within_ms / 1000
        elif body == "welcome":
            self.welcome(message.welcome)
        elif body == "redirect":
            self.transport.follow(message.redirect)
            raise ConnectionError("the server is not the leader")
        elif not self.leader:
            return
        elif body == "acked_seq":
            for seq in [seq for seq in self.unacked if seq <= message.acked_seq]:
                member._contact = self.unacked.pop(seq)
            if 0 < self.last_seq <= message.acked_seq:
                member._done.set()
        elif body == "applied_answers" and 0 < self.last_answer <= message.applied_answers:
            member._done.set()
        elif body == "servers":
            self.transport.learn(message.servers.addresses)
        elif body == "settings":
            member._adopt(message.settings)
        elif body == "refused":
            raise ConnectionError(message.refused.message)
        elif body == "order" and message.order.proc == self.proc:
            self.order(message.order)
        elif body == "verdicts":
            for verdict in message.verdicts.verdicts:
                if verdict.proc == self.proc:
                    self.verdict(verdict)

    def welcome(self, welcome: api.Welcome) -> None:
        leader = api.LeaderHint(node=welcome.node, address=self.address, epoch=welcome.epoch, raft_term=welcome.raft_term)
        if not self.transport.follow(leader):
            raise ConnectionError("a newer leader is known")
        self.leader = leader
        self.transport.observe(welcome.number)
        self.transport.learn(welcome.servers)
        self.transport.identity.renew_pass(getattr(welcome, "pass"))
        if welcome.HasField("settings"):
            self.member._adopt(welcome.settings)
        if _now() >= self.member._lease_end():  # a member that has expired gets a welcome, too; the verdict follows it
            self.heartbeat()
        elif welcome.epoch == self.member._joined.epoch:  # a restored state ignores the hello
            self.member._contact = self.began

    def order(self, order: api.Order) -> None:
        member = self.member
        member._contact = max(member._contact, self.began)  # the leader sends orders only after it has accepted the hello
        if _now() >= member._lease_end():
            raise _Lapsed
        if order.id > member._highest:
            member._highest = order.id
            if order.HasField("stop") and order.stop.operation not in member._operations:
                member._operations.append(order.stop.operation)
                member._note_ending(order.stop.log_ending)
                member._ask_to_stop(Stop(order.stop.reason, order.stop.proc_timeout_ns / 1e9))
        self.answers += 1
        self.send(confirm=api.Confirm(proc=self.proc, highest_order=member._highest))

    def verdict(self, verdict: api.Verdict) -> None:
        member = self.member
        if member._operations or verdict.kind == verdict.KIND_ENDED and member._report is not None:
            member._done.set()
        elif verdict.kind in (verdict.KIND_EXPIRED, verdict.KIND_REJOIN):
            raise _Rejoin(verdict.kind)
        else:
            why = {verdict.KIND_ENDED: "its world has ended", verdict.KIND_SUPERSEDED: "another process holds the rank"}
            raise Ended(f"rank {member.rank} of {member.world} has ended: {why.get(verdict.kind, 'the cluster has no record of it')}")
