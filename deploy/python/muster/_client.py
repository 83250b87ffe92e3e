"""The calls of operators."""

from __future__ import annotations

import math
import os
import threading
import time
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import date
from typing import TYPE_CHECKING, Any, Literal, TypeAlias, TypeVar, cast, overload

from . import _names, _submit, api
from ._array import Indexes
from ._errors import EventsLost, NotFound, Timeout, Unavailable, WorldEnded
from ._find import FoundJob, to_statuses
from ._handle import ENDED, JobHandle
from ._identity import Identity, split
from ._image import fresh_logins, pin_images
from ._input import Duration, StrPath, addresses, local_path, seconds, text
from ._job import Job
from ._job_set import JobSet
from ._job_spec import job_request
from ._logs import LogLine, Reader, forgotten_lines
from ._owner import RankTransport
from ._resources import DEFAULT_GRACE, Default, Span, default_resources, duration_ns, grace_ns, limit_ns, since_ms
from ._script import pin_scripts
from ._settings import MoreSettings, Procs, SubmitSettings, WorldSettings, to_exec, to_labels, to_words, upsert_request
from ._transport import FAILURES, FIRST_ATTEMPT, NUMBER_PROBE, Transport, pauses
from ._upload import Progress, upload_directory

if TYPE_CHECKING:
    from typing_extensions import Unpack  # typing has it from Python 3.11 on

_R = TypeVar("_R")
_After: TypeAlias = "str | JobHandle | Iterable[str | JobHandle]"
_UNTIL = {"live": {api.STATUS_LIVE, api.STATUS_COMPLETED}, "completed": {api.STATUS_COMPLETED}, "ended": ENDED}
# Seconds that a watch stays with a server that is silent, or whose clock stands still.
_STANDSTILL = 3.0
_MAX_RESTARTS = Default(3)


class Client:
    """A client of one cluster. It connects at its first call. Threads can share it, processes cannot.

    servers lists at least one address as host:port, host or https://host:port. By default, the client uses the servers
    in MUSTER_SERVERS or in your login, and any others that earlier clients and commands have discovered through them.

    The credential is the first of cert (with key and ca), token, token_file, MUSTER_TOKEN,
    MUSTER_TOKEN_FILE, the user's login and the Unix login. insecure allows an open cluster, as
    MUSTER_INSECURE=1 does. A call retries for timeout seconds, and then raises Unavailable.

    Inside a job, MUSTER_TOKEN contains the rank's pass. Calls that require more rights use the user's login or Unix
    login, but only if that login belongs to the job's owner.

    Times are seconds or a timedelta. Files, arguments and the values of variables may be Path objects.

    A method that takes a world also takes a job or its number. logs, procs, wait, stop, restart, requeue, signal,
    run_again, delete_world, queue and watch cover a whole array or job of roles. For such a job,
    the other methods raise Refused, which lists the job's worlds.
    """

    def __init__(
        self, servers: str | Sequence[str] = (), *, token: str = "", token_file: StrPath = "",
        cert: StrPath = "", key: StrPath = "", ca: StrPath = "", insecure: bool = False, timeout: Duration = 30,
    ) -> None:
        given, servers = bool(servers), addresses(servers or os.environ.get("MUSTER_SERVERS", ""))
        token_file, cert, key, ca = (local_path(path or "") for path in (token_file, cert, key, ca))
        identity = Identity(servers, token, token_file, cert, key, ca, insecure)
        # A hosted program gets the present servers from its agent.
        remember = not given and not (identity.login and identity.login.is_pass)
        transport = RankTransport if identity.is_of_rank else Transport
        self._transport: Transport = transport(servers or split(identity.login.servers if identity.login else ""), identity, remember)
        self.timeout = seconds(timeout)

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """End all calls, watches and members of this client. The members do not leave: they expire."""
        self._transport.close()

    @property
    def servers(self) -> list[str]:
        """The addresses that the client was given or has learned."""
        return self._transport.servers()

    def call(self, request: api.Request[_R]) -> _R:
        """Call any unary method of the API; the type of the request selects it. meta is filled in."""
        if hasattr(request, "meta") and not self._transport.number:
            # With a recent number, servers can tell a retry from a request whose id they have forgotten.
            self.call(NUMBER_PROBE)
        return cast(_R, self._transport.call(request, self.timeout))

    def _pages(self, request: api.ViewRequest | api.HostsRequest | api.QueueRequest | api.JobsRequest | api.ListJobsRequest) -> Iterator[Any]:
        while True:
            yield (page := self._transport.call(request, self.timeout))
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token

    def status(self) -> api.StatusResponse:
        """Return the nodes, the leader and the settings."""
        return self.call(api.StatusRequest())

    def create_world(
        self, world: str, command: Sequence[StrPath] = (), *, procs: Procs = 1, procs_per_host: int = 0, devices: int = 0,
        env: Mapping[str, StrPath] | None = None, secret_env: Mapping[str, StrPath] | Sequence[str] | None = None, cwd: StrPath = "",
        labels: Mapping[str, StrPath] | None = None, on: Mapping[str, str] | None = None, priority: int = 0,
        restart: Literal["never", "rank", "all"] = "never", max_restarts: int = _MAX_RESTARTS, grace: Span = DEFAULT_GRACE,
        replace: bool = False, spec: api.WorldSpec | None = None, **more: Unpack[MoreSettings],
    ) -> api.UpsertWorldResponse:
        """Create a world, or confirm that it exists as requested. Without a command or an image, its ranks join by themselves.

        Each flag of `muster world create` is a keyword, such as gpus=1, memory="64G" or time="12h".
        help(muster.WorldSettings) lists them with their forms. spec is merged in.
        """
        settings = WorldSettings(
            procs=None if procs == 1 else procs, procs_per_host=procs_per_host, devices=devices, env=env, secret_env=secret_env,
            cwd=cwd, labels=labels, on=on, priority=priority, restart=restart, grace=grace, replace=replace, spec=spec,
            max_restarts=None if restart == "never" else max_restarts or 0,
        )
        if more.get("requeue") and restart == "never":  # that is the default here, and so no contradiction
            settings["restart"] = None
            settings["max_restarts"] = None if isinstance(max_restarts, Default) else max_restarts
        request = upsert_request(world, command, cast(WorldSettings, {**settings, **more}))
        pin_images(self, [request.spec])
        _names.add_submitter(request)
        return self.call(request)

    @overload
    def submit(
        self, command: Sequence[StrPath] = (), *, name: str | None = None, upload: StrPath | None = None,
        export: str | Iterable[str] | None = None, wait: bool = False, on_progress: Progress | None = None,
        **settings: Unpack[SubmitSettings],
    ) -> Job: ...

    @overload
    def submit(
        self, command: Sequence[StrPath] = (), *, name: str | None = None, upload: StrPath | None = None,
        export: str | Iterable[str] | None = None, wait: bool = False, on_progress: Progress | None = None,
        array: Indexes = ..., at_once: int | None = ..., after: _After = ..., after_any: _After = ...,
        after_failure: _After = ..., after_namesakes: bool = ..., max_failed: int | None = ..., after_start: _After = ...,
        **settings: Unpack[SubmitSettings],
    ) -> JobSet: ...

    def submit(
        self, command: Sequence[StrPath] = (), *, name: str | None = None, upload: StrPath | None = None,
        export: str | Iterable[str] | None = None, wait: bool = False, on_progress: Progress | None = None,
        array: Indexes | None = None, at_once: int | None = None, after: _After | None = None, after_any: _After | None = None,
        after_failure: _After | None = None, after_namesakes: bool = False, max_failed: int | None = None, after_start: _After | None = None,
        **settings: Unpack[SubmitSettings],
    ) -> Job | JobSet:
        """Run a program on the pool, in this process's directory and with its environment, as `muster submit` does.

        name defaults to that of the program or its script, with a number. export selects the variables: "ALL", "NONE", or
        a list of NAME and NAME=value, also after "ALL". With wait, print the output of the ranks until the job has ended.
        The program also gets your umask and soft limits, unless export is "NONE".
        In name, %j stands for the job's number. log_file, such as "logs/%x-%r.out", also gets the output: %x is the name, %j the
        number, %r the rank and %a the task. requeue_at_limit is how often the job queues again at its time limit.
        error_file gets the standard error instead. The command's script runs as it is now, even if you edit it later.
        store_script=False runs the file as it is at each start. With True, hosts need no file, but run it from another directory.
        The other keywords are those of create_world: see help(muster.WorldSettings).

        upload is a directory to snapshot for the program, without the files that .gitignore and .musterignore exclude.
        The program starts in that copy, and files that it writes there stay on its host. on_progress gets the step, which
        is "pack" or "send", the bytes that are done, and their total.

        array, such as range(100) or "0-99%8", runs the program once for each index, and at_once limits how many run together.
        max_failed aborts the array after that many failed tasks.
        after waits until jobs or worlds have completed, after_any for any end, and after_failure for any other end.
        after_start waits only for their start. after_namesakes waits for your earlier jobs of the same name. With one of
        these, the result is a JobSet.

        hold keeps the job out of the queue until its release(). begin is its earliest start: a datetime, a timedelta, or a text
        such as "2h", "18:00" or "tomorrow". A time without a zone is local.
        """
        of_job: dict[str, Any] = {"array": array, "at_once": at_once, "max_failed": max_failed, "after": after, "after_any": after_any}
        of_job |= {"after_failure": after_failure, "after_start": after_start, "after_namesakes": after_namesakes or None}
        if any(value is not None for value in of_job.values()):
            keys = {**settings, **of_job, "command": to_words(command), "name": name, "upload": upload, "export": export}
            return self.submit_job(keys, wait=wait, on_progress=on_progress)
        request = _submit.submit_request(command, name, upload, export, settings)
        pin_images(self, [request.spec])
        _submit.keep_environment_private(self, request.spec, export is not None)
        pin_scripts(self, request.spec, [request.spec.exec])
        if upload is not None:
            request.spec.upload.CopyFrom(upload_directory(self._transport, upload, self.timeout, on_progress))
        _names.add_submitter(request)
        created = self.call(request)
        job = Job(self, created.world or request.spec.world, created)
        if wait:
            _submit.attend(job)
        return job

    def submit_job(
        self, job: Mapping[str, Any] | None = None, /, *, wait: bool = False, on_progress: Progress | None = None, **keys: Any,
    ) -> JobSet:
        """Submit a job of roles, as `muster submit -f` does. job has the keys of a job file, and keywords override its top-level keys.

        Keys may use _ instead of -, and accept the same values as in submit. Paths are relative to this process's directory.
        """
        request, uploads = job_request({} if job is None else job, keys)
        pin_images(self, (role.world for role in request.spec.roles))
        _submit.keep_environment_private(self, request.spec, keys.get("export", (job or {}).get("export")) is not None)
        pin_scripts(self, request.spec, [role.world.exec for role in request.spec.roles])
        sent = {path: upload_directory(self._transport, path, self.timeout, on_progress) for path in dict.fromkeys(uploads) if path}
        for role, path in zip(request.spec.roles, uploads):
            if path:
                role.world.upload.CopyFrom(sent[path])
        _names.add_submitter(request)
        submitted = JobSet(self, self.call(request))
        if wait:
            _submit.attend(submitted)
        return submitted

    def list_jobs(
        self, *patterns: str, all: bool = False, owner: str = "", team: str = "", status: str | Iterable[str] = (),
        labels: Mapping[str, StrPath] | None = None, since: date | Span | None = "1h",
    ) -> list[api.JobSummary]:
        """Return your jobs of all kinds, as `muster jobs` does. all, owner and team select those of others.

        Patterns such as "sweep-*", status such as "failed", and labels narrow the list. The list includes jobs that ended
        after since (a date, a datetime or a duration before now), also from the history. since=None omits all ended jobs.
        """
        request = api.ListJobsRequest(
            mine=not (all or owner or team), owner=text("owner", owner), team=text("team", team), statuses=to_statuses(status),
            labels=to_labels(labels), patterns=[text("patterns", pattern) for pattern in patterns],
        )
        if since is not None:
            request.ended_within_ns = max(time.time_ns() - (0 if since == "all" else since_ms(since)) * 10**6, 0)
        return list({job.generation: job for page in self._pages(request) for job in page.jobs}.values())

    def find_job(self, name: str | int, *, generation: int = 0) -> JobHandle:
        """Return a job of any kind, a task or a replica, also from the history. A job number can replace the name."""
        found = _names.look_up(self, text("name", str(name)), generation)
        return FoundJob(self, found.part.world or found.job.job, found.job.generation)

    def cancel_jobs(
        self, *patterns: str, pending: bool = False, labels: Mapping[str, StrPath] | None = None, owner: str | None = None,
        reason: str = "", grace: Span = DEFAULT_GRACE,
    ) -> list[JobHandle]:
        """Cancel a selection of your own jobs, or of those of owner, and return them. The pattern "*" selects all.

        If a pattern matches no job that waits or runs, raise NotFound and cancel nothing.
        """
        if owner == "" or not (patterns or pending or labels or owner):
            raise ValueError("cannot cancel: the selection or the owner is empty; give a pattern, pending, labels or owner")
        jobs: dict[int, JobHandle] = {}
        for pattern in patterns or ["*"]:
            matches = self.list_jobs(pattern, owner=owner or "", status="pending" if pending else (), labels=labels, since=None)
            if not matches and pattern != "*":
                why = f"{pattern!r:.80} does not match any selected pending or running job of {owner or 'yours'}"
                raise NotFound(f"nothing was canceled: {why}; see list_jobs(all=True)", api.REASON_NOT_FOUND)
            jobs |= {job.generation: FoundJob(self, job.job, job.generation) for job in matches}
        # The newest go first, or they could start on the hosts that the others free.
        due = (job for _, job in sorted(jobs.items(), reverse=True) if not pending or job.summary().status == api.STATUS_PENDING)
        return [job for job in due if job.cancel(reason=reason, grace=grace)]

    def jobs(self, *, ended: bool = False) -> list[api.JobView]:
        """Return the jobs of roles and the arrays, without their specs and worlds. ended includes ended ones. See list_jobs."""
        return [view for page in self._pages(api.JobsRequest(include_ended=ended)) for view in page.jobs]

    def job(self, name: str | int) -> JobSet:
        """Return the newest generation of a job that jobs() lists, to read or change it. find_job takes the other kinds, too."""
        name = _names.full_name(self, name)
        views = self.call(api.JobsRequest(job=name)).jobs if name else []
        if not views:
            why = "it was never submitted, or was deleted; for a single world or a task, use find_job"
            raise NotFound(f"there is no job {name}: {why}", api.REASON_NOT_FOUND)
        return self._handle(views[0])

    def _handle(self, job: api.JobView) -> JobSet:
        return JobSet(self, api.SubmitJobResponse(job=job.job, generation=job.generation))

    def logs(
        self, world: str | int, rank: int | None = None, *, follow: bool = False, attempt: int = 0, generation: int = 0,
        lines: int | None = None, on_note: Callable[[str], object] | None = None,
    ) -> Iterator[LogLine]:
        """Return the output of all ranks or of one, line by line. The arguments are the flags of `muster logs`.

        lines limits earlier output to the last N lines per rank. follow continues until the world has ended, also through
        outages. A note names output that is missing, and why. Without on_note, it is a RuntimeWarning.
        """

        def of_world(name: str, generation: int = generation) -> Iterator[LogLine]:
            request = api.LogsRequest(world=name, rank=rank, attempt=attempt, generation=generation, last_lines=lines)
            return Reader(self._transport, request, self.timeout, on_note).lines(self.call(request), follow)

        def of_job(job: api.JobView) -> Iterator[LogLine]:
            if generation not in (0, job.generation):
                raise NotFound(f"there is no generation {generation} of job {job.job}", api.REASON_NOT_FOUND)
            if rank is not None or attempt:
                return of_world(_names.only_world(job), 0)
            return self._handle(job).logs(follow=follow, lines=lines, on_note=on_note)

        try:
            return _names.on_world(self, world, of_world, of_job)
        except NotFound:
            request = api.LogsRequest(world=_names.full_name(self, world), rank=rank, generation=generation, last_lines=lines)
            if attempt or (forgotten := forgotten_lines(self._transport, request, self.timeout, on_note)) is None:
                raise
            return forgotten

    def stats(
        self, world: str | int, rank: int | None = None, *, last: Span = 0, points: int = 0, generation: int = 0,
    ) -> api.StatsResponse:
        """Return the curves of all ranks or of one, over all attempts. The arguments are the flags of `muster stats`.

        Of an array or a job of roles, name one task or replica. A value of -1 is a gap, and notes has the reasons.
        """

        def of_world(name: str) -> api.StatsResponse:
            request = api.StatsRequest(world=name, rank=rank, generation=generation, points=points)
            request.within_ns = duration_ns("last", last)
            return self.call(request)

        return _names.on_world(self, world, of_world)

    def update_world(
        self, world: str | int, command: Sequence[StrPath] = (), *, env: Mapping[str, StrPath] | None = None,
        secret_env: Mapping[str, StrPath] | None = None, unset_env: Sequence[str] = (), cwd: StrPath | None = None,
    ) -> api.RestartResponse:
        """Change the program of a world or its variables, and restart all ranks. Omitted settings stay unchanged.

        The arguments are the flags of `muster world update`. A RuntimeWarning names the secret variables that the
        cluster could not keep, as the field dropped_secrets of the result does.
        """
        if isinstance(unset_env, str):
            raise TypeError("cannot update the world: unset_env is a string; give a list of names")
        changes = api.RestartRequest(
            all=True, merge=True, exec=to_exec(command, env, secret_env, cwd or ""),
            unset_variables=[text("unset_env", name) for name in unset_env], reset_fields=[] if cwd is None else ["working_directory"],
        )
        world = _names.full_name(self, world)

        def update(name: str) -> api.RestartResponse:
            changes.world = name
            return self.call(changes)

        answer = _names.on_world(self, world, update)
        if answer.dropped_secrets:
            warnings.warn(
                f"the update of {world} has dropped the secret variables {', '.join(answer.dropped_secrets)}: the cluster "
                "cannot decrypt them; update again with secret_env", RuntimeWarning, stacklevel=2,
            )
        return answer

    def set_time_limit(self, world: str | int, time: Span | None) -> api.SetTimeLimitResponse:
        """Change the time limit of a world without a restart. It includes the time that the world has run. None removes it."""
        limit = limit_ns("time", time)
        world = _names.full_name(self, world)
        return _names.on_world(self, world, lambda name: self.call(api.SetTimeLimitRequest(world=name, time_limit_ns=limit)))

    def worlds(self, *, labels: Mapping[str, StrPath] | None = None, ended: bool = False) -> list[api.WorldView]:
        """Return the worlds that have all the labels, without their members. ended includes ended ones."""
        request = api.ViewRequest(world_labels=to_labels(labels), include_ended=ended, omit_procs=True)
        return [view for page in self._pages(request) for view in page.worlds]

    def world(self, world: str | int) -> api.WorldView:
        """Return the newest generation of a world with its places, but without its members."""
        return _names.on_world(self, world, lambda name: self._newest(name, with_places=True))

    def _newest(self, world: str, with_places: bool = False) -> api.WorldView:
        request = api.ViewRequest(worlds=[text("world", world)], include_ended=True, omit_procs=True)
        request.with_places = with_places
        views: list[api.WorldView] = [view for page in self._pages(request) for view in page.worlds]
        if not views:
            raise NotFound(f"there is no world {world}: it was never created, or was deleted", api.REASON_NOT_FOUND)
        return max(views, key=lambda view: view.generation)

    def procs(self, world: str | int, *, generation: int = 0) -> list[api.ProcView]:
        """Return the members of a world by rank, with their addresses. For the outcomes of an ended world, give its generation."""
        name = _names.full_name(self, world)
        views = [view for page in self._pages(api.ViewRequest(worlds=[name], generation=generation)) for view in page.worlds]
        if not views and (job := _names.job_of(self, name)) and generation in (0, job.generation):
            latest = {replica.generation for replica in _names.worlds_of(job)}
            request = api.ViewRequest(job=name, include_ended=bool(generation))
            views = [view for page in self._pages(request) for view in page.worlds if view.generation in latest]
        return list({(view.world, proc.proc.rank): proc for view in views for proc in view.procs}.values())

    def wait(
        self, world: str | int, until: Literal["live", "completed", "ended"] = "completed", *, timeout: Duration = math.inf,
    ) -> api.WorldView:
        """Wait for a status, also through outages. Raise WorldEnded if the world can no longer reach it, or Timeout.

        "live" also works before the world exists, and accepts a completed world. For a job, the result has only
        its name, generation, condition and first cause.
        """
        wanted, deadline, pause = _UNTIL[until], time.monotonic() + seconds(timeout), pauses(0.05, 0.5)
        world = _names.full_name(self, world)
        while True:
            try:
                view = self._status_of(world)
            except (NotFound, Unavailable) as error:
                if self._transport.closed.is_set() or isinstance(error, NotFound) and until != "live":
                    raise
                why = str(error)
            else:
                if view.condition.status in wanted:
                    return view
                why = f"it is {api.Status.Name(view.condition.status).removeprefix('STATUS_').lower()} ({view.condition.reason})"
                if view.condition.status in ENDED:
                    ended = WorldEnded(f"job {world} will not be {until}: {why}")
                    ended.world = view
                    raise ended
            if time.monotonic() >= deadline:
                raise Timeout(f"job {world} is not {until} after {seconds(timeout)} s: {why}")
            time.sleep(next(pause))

    def _status_of(self, name: str) -> api.WorldView:
        try:
            return self._newest(name)
        except NotFound:
            if view := _names.stand_in(self, name):
                return view
            return self._newest(name)  # the turn of a task may have come between the two calls

    def explain(self, world: str | int, rank: int | None = None) -> api.ExplainResponse:
        """Return why a world or a rank has its status, and what happens next."""
        return _names.on_world(self, world, lambda name: self.call(api.ExplainRequest(world=name, rank=rank, one_rank=rank is not None)))

    def stop(self, world: str | int, *, reason: str = "", grace: Span = DEFAULT_GRACE) -> api.StopResponse:
        """Begin to stop a world. wait(world, "ended") waits for the end."""
        reason, timeout_ns = text("reason", reason), grace_ns(grace)

        def of_world(name: str) -> api.StopResponse:
            answer = self.call(api.StopRequest(worlds=[name], reason=reason, proc_timeout_ns=timeout_ns))
            if answer.worlds[0].result == api.WorldStop.RESULT_UNKNOWN:
                raise NotFound(f"cannot stop {name}: there is no such world", api.REASON_NOT_FOUND)
            return answer

        def of_job(job: api.JobView) -> api.StopResponse:
            answer = self._handle(job).stop(reason=reason, grace=grace)
            result = api.WorldStop.RESULT_STOPPING if answer.affected else api.WorldStop.RESULT_ALREADY_ENDED
            return api.StopResponse(worlds=[api.WorldStop(world=job.job, result=result)], number=answer.number)

        world = _names.full_name(self, world)
        return _names.on_world(self, world, of_world, of_job)

    def restart(self, world: str | int, ranks: Sequence[int] = (), *, all: bool = False) -> api.RestartResponse:
        """Restart some ranks, or all; by default those that have failed."""

        def of_world(name: str) -> api.RestartResponse:
            return self.call(api.RestartRequest(world=name, ranks=sorted(ranks), all=all))

        def of_job(job: api.JobView) -> api.RestartResponse:
            answers = _names.on_started_worlds(job, of_world)
            return api.RestartResponse(ranks=sum(answer.ranks for answer in answers), number=answers[-1].number)

        world = _names.full_name(self, world)
        return _names.on_world(self, world, of_world, None if ranks else of_job)

    def requeue(self, world: str | int, *, hold: bool = False) -> api.RestartResponse:
        """Make a job that was submitted with requeue give up its hosts and queue last, with a fresh time limit.

        With hold, it stays out of the queue until it is released.
        """

        def of_world(name: str) -> api.RestartResponse:
            return self.call(api.RestartRequest(world=name, all=True, requeue=True, hold=api.Hold() if hold else None))

        def of_job(job: api.JobView) -> api.RestartResponse:
            answers = _names.on_started_worlds(job, of_world)
            return api.RestartResponse(ranks=sum(answer.ranks for answer in answers), number=answers[-1].number)

        return _names.on_world(self, _names.full_name(self, world), of_world, of_job)

    def run_again(self, world: str | int) -> api.UpsertWorldResponse:
        """Start an ended world again as it was, also with its secret variables. For a job, this is JobHandle.again."""
        world = _names.full_name(self, world)

        def of_world(name: str) -> api.UpsertWorldResponse:
            logins = fresh_logins(self, name, is_world=True)
            return self.call(api.UpsertWorldRequest(spec=api.WorldSpec(world=name), again=True, image_logins=logins))

        return _names.on_world(
            self, world, of_world,
            lambda job: api.UpsertWorldResponse(generation=self._handle(job).again().generation, changed=True),
        )

    def signal(self, world: str | int, signal: int, rank: int | None = None) -> api.SignalResponse:
        """Send a signal, by its number on Linux, to all programs or to one. It is never repeated."""

        def of_world(name: str) -> api.SignalResponse:
            return self.call(api.SignalRequest(world=name, signal=signal, rank=rank, one_rank=rank is not None))

        def of_job(job: api.JobView) -> api.SignalResponse:
            answers = _names.on_started_worlds(job, of_world)
            return api.SignalResponse(
                running=sum(answer.running for answer in answers), delivered=sum(answer.delivered for answer in answers),
                missed=[missed for answer in answers for missed in answer.missed],
                unstarted=sum(answer.unstarted for answer in answers),
            )

        world = _names.full_name(self, world)
        return _names.on_world(self, world, of_world, of_job if rank is None else None)

    def delete_world(self, world: str | int) -> api.DeleteWorldResponse:
        """Delete an ended world, or an ended job with its worlds."""
        world = _names.full_name(self, world)
        return _names.on_world(
            self, world, lambda name: self.call(api.DeleteWorldRequest(world=name)),
            lambda job: api.DeleteWorldResponse(generations=1, number=self._handle(job).delete().number),
        )

    def hosts(self) -> list[api.HostView]:
        """Return the hosts of the pool."""
        return [host for page in self._pages(api.HostsRequest()) for host in page.hosts]

    def cordon(self, host: str, *, reason: str = "", gpus: Sequence[int | str] | None = None) -> api.ScheduleHostResponse:
        """Stop scheduling new work on a host, or on some of its GPUs."""
        return self._schedule(host, api.Scheduling.STATE_CORDONED, reason, gpus=gpus)

    def drain(
        self, host: str, *, reason: str = "", grace: Span = DEFAULT_GRACE, by: Span | None = None, backfill: bool = False,
        stop_all: bool = False,
    ) -> api.ScheduleHostResponse:
        """Cordon a host, and move the jobs that have restart. The others run to their end, unless stop_all is true.

        With by, such as "4h", all jobs have that long to finish or save, and are then stopped. With backfill, the host still starts
        jobs that end before then. The call returns at once, and its awaited_worlds names the jobs that go on.
        """
        by_ns = limit_ns("by", by)
        if backfill and by is None:
            raise ValueError("cannot drain the host: backfill needs a deadline; give by, such as '48h'")
        if by is not None and not by_ns:  # a server would drain at once
            raise ValueError("cannot drain the host: by cannot be 'never'; give a duration, or cordon the host")
        return self._schedule(host, api.Scheduling.STATE_DRAINING, reason, grace, by_ns=by_ns, backfill=backfill, stop_all=stop_all)

    def uncordon(self, host: str, *, gpus: Sequence[int | str] | None = None) -> api.ScheduleHostResponse:
        """Resume scheduling on a host, or return some of its GPUs to service after a cordon or a fault."""
        return self._schedule(host, api.Scheduling.STATE_UNSPECIFIED, gpus=gpus)

    def remove_host(self, host: str) -> api.ScheduleHostResponse:
        """Remove a host that has left or is lost from the pool, along with its cordon."""
        return self.call(api.ScheduleHostRequest(host=text("host", host), remove=True))

    def _schedule(
        self, host: str, state: int, reason: str = "", grace: Span = DEFAULT_GRACE, *, gpus: Sequence[int | str] | None = None,
        by_ns: int = 0, backfill: bool = False, stop_all: bool = False,
    ) -> api.ScheduleHostResponse:
        if isinstance(gpus, (str, bytes, int)):
            raise TypeError("cannot change the host: gpus is a single value; give a list, such as [3]")
        host, reason, names = text("host", host), text("reason", reason), [text("gpus", str(gpu)) for gpu in gpus or ()]
        if gpus is not None and not names:
            raise ValueError("cannot change the host: gpus is empty; name a GPU, or give None for the whole host")
        request = api.ScheduleHostRequest(
            host=host, state=state, reason=reason, proc_timeout_ns=grace_ns(grace), gpus=names, by_ns=by_ns, backfill=backfill,
            stop_all=stop_all,
        )
        return self.call(request)

    def queue(self, *worlds: str | int) -> list[api.QueuedWorld]:
        """Return the worlds that wait for hosts, or some of them, in their order and with their reasons.

        A long queue is read in pages, so a world that moves meanwhile can be missing or appear twice.
        """
        names = {_names.full_name(self, world) for world in worlds}
        waiting = [world for page in self._pages(api.QueueRequest(worlds=sorted(names))) for world in page.worlds]
        jobs = [job for name in names - {world.world for world in waiting} if (job := _names.job_of(self, name))]
        if not jobs:
            return waiting
        names |= {replica.world for job in jobs for replica in _names.worlds_of(job)}  # perhaps more than a request may name
        return [world for world in self.queue() if world.world in names]

    def usage(self, since: date | Span | None = None, *, team: str = "", until: date | None = None) -> api.UsageResponse:
        """Return resource usage: totals by team and owner, and days by day and team.

        since is a date, a datetime, or a duration before now such as "30d". Its whole day in UTC counts. The default is
        all 400 days that the cluster keeps. until is the first day after the period.
        """
        if until is not None and not isinstance(until, date):
            raise TypeError(f"cannot use until: {until!r:.40} is not a date; give a datetime.date")
        if until is not None and since_ms(until) <= since_ms(since):
            raise ValueError("cannot use until: the period would be empty; give a day after since")
        return self.call(api.UsageRequest(since_unix_ms=since_ms(since), until_unix_ms=since_ms(until), team=text("team", team)))

    def teams(self) -> list[api.TeamView]:
        """Return the teams that have limits or hold something."""
        return list(self.call(api.TeamsRequest()).teams)

    def set_team(
        self, team: str, *, gpus: int | None = None, max_gpus: int | None = None, slots: int | None = None, max_slots: int | None = None,
        weight: int | None = None, default_time: Span | None = None, max_time: Span | None = None, reset: Sequence[str] = (),
        max_gpus_per_user: int | None = None, max_slots_per_user: int | None = None, stop_idle_after: Span | None = None,
        default_cpus_per_gpu: float | str | None = None, default_memory_per_gpu: float | str | None = None,
        default_memory_per_cpu: float | str | None = None,
    ) -> api.SetTeamResponse:
        """Change the limits of a team, as an operator without a team. Omitted limits stay unchanged.

        The arguments are the flags of `muster team set`. reset names the limits to remove, such as ["max_gpus", "max_time"].
        """
        if isinstance(reset, str):
            raise TypeError("cannot set the team: reset is a string; give a list of names")
        if weight == 0:  # a server would keep the present weight
            raise ValueError("cannot set the team: the weight is 0; give at least 1")
        limits = api.TeamLimits(
            gpus=gpus, max_gpus=max_gpus, slots=slots, max_slots=max_slots, weight=weight,
            max_gpus_per_user=max_gpus_per_user, max_slots_per_user=max_slots_per_user,
            default_time_ns=limit_ns("default_time", default_time), max_time_ns=limit_ns("max_time", max_time),
            stop_idle_after_ns=limit_ns("stop_idle_after", stop_idle_after),
        )
        limits.MergeFrom(default_resources(default_cpus_per_gpu, default_memory_per_gpu, default_memory_per_cpu))
        fields = [name + "_ns" if name.endswith(("_time", "_after")) else name for name in reset]
        fields = [name.replace("_cpus_per", "_milli_cpus_per").replace("_memory_per", "_memory_bytes_per") for name in fields]
        return self.call(api.SetTeamRequest(team=text("team", team), limits=limits, reset_fields=fields))

    def delete_team(self, team: str) -> api.SetTeamResponse:
        """Remove all limits of a team, as an operator without a team. Its worlds and its usage stay."""
        return self.call(api.SetTeamRequest(team=text("team", team), remove=True))

    def watch(self, *worlds: str | int, after: int = 0) -> Iterator[api.Event]:
        """Return the events of some worlds and jobs or of all, after a number or from now on.

        If a server fails, the watch continues at another one and neither misses nor repeats an
        event. If that is impossible, it raises EventsLost.
        """
        names = tuple(_names.full_name(self, world) for world in worlds)
        request = api.WatchRequest(worlds=names)
        transport = self._transport.for_request(request, self.timeout)
        now = self.call(api.ViewRequest(worlds=names, omit_procs=True, page_size=1) if names else NUMBER_PROBE).number
        return self._watch(transport, request, after or now)

    def _watch(self, transport: Transport, request: api.WatchRequest, after: int) -> Iterator[api.Event]:
        for address, pause in zip(transport.route(), pauses()):
            setattr(request, "from", after)
            try:
                for answer in self._answers(transport, address, request):
                    if answer.compacted or answer.restored:
                        why = "the state was restored" if answer.restored else "they are no longer stored"
                        raise EventsLost(f"cannot watch the events after {after}: {why}; watch from now, and read the worlds again")
                    yield from (event for event in answer.events if event.number > after)
                    after = max(after, answer.number)
            except FAILURES as cause:
                failure = transport.failed(address, cause)
                if failure.denied or failure.reason == api.REASON_INVALID:
                    raise failure.error("Watch") from None
            if transport.closed.wait(pause):
                return

    def _answers(self, transport: Transport, address: str, request: api.WatchRequest) -> Iterator[api.WatchResponse]:
        """Yield the answers of one server while its state advances."""
        connection = transport.connect(address, FIRST_ATTEMPT, fresh=True)
        stream = connection.stream(api.WatchRequest, iter([request]))
        last = None
        try:
            while not self._transport.closed.is_set():
                watchdog = threading.Timer(_STANDSTILL, stream.cancel)
                watchdog.daemon = True
                watchdog.start()
                last = next((answer for answer in stream if answer != last), None)
                watchdog.cancel()
                if last is None:
                    return
                yield last
        finally:
            stream.cancel()
