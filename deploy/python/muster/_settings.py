"""The settings of a world as keywords, and the request that they make.

A keyword that is absent or None adds nothing to the request.
"""

from __future__ import annotations

import difflib
import math
import os
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Literal, TypeAlias, TypedDict, TypeVar, cast

from . import api
from ._begin import Begin
from ._hosts import host_names
from ._image import Mounts, to_image
from ._input import StrPath, is_true, text
from ._mail import to_mail
from ._resources import Span, Warn, duration_ns, grace_ns, is_never, limit_ns, resources, signal_number, warning

_T = TypeVar("_T")
_S = TypeVar("_S", bound=Mapping[str, object])
Procs: TypeAlias = "int | tuple[int, int] | str"


class MoreSettings(TypedDict, total=False):
    """The settings that the signature of create_world does not spell out. New ones go here."""

    shape: Sequence[int] | str | None
    open: bool
    image: StrPath | None
    mounts: Mounts | None
    writable: bool
    distinct_hosts: bool
    whole_hosts: bool
    hosts: Iterable[str] | str | None
    avoid_hosts: Iterable[str] | str | None
    requeue: bool
    preemptible: bool
    private: bool
    needs: Iterable[str] | str | None
    same: str | None
    gpus: int | None
    cpus: float | str | None
    memory: float | str | None
    max_processes: int | None
    time: Span | None
    warn: Warn | None
    ready: Literal["start", "join"] | None
    mpi: bool | None
    master_port: int | None
    stop_signal: int | str | None
    signal_to: Literal["program", "group"] | None
    mpirun: bool
    jax: bool
    no_torchrun: bool
    standby: bool
    watch_collectives: bool
    on_failure: Literal["stop", "keep"] | None
    restart_window: Span | None
    backoff: Span | tuple[Span, Span] | None
    give_up_on: Iterable[int] | int | str | None
    replace_after: Span | None
    finish_within: Span | None
    grow_after: Span | None
    hang_after: Span | Mapping[str, Span] | None
    on_hang: Literal["report", "restart"] | None
    address: str | None
    notify: str | None
    mail_type: Sequence[str] | str | None
    mail_user: Sequence[str] | str | None
    lease: Span | None
    report_interval: Span | None
    start_timeout: Span | None
    eviction: Span | None
    delivery_timeout: Span | None


class WorldSettings(MoreSettings, total=False):
    """The keywords of Client.create_world and Client.submit: the flags of `muster world create`.

    Each takes the text of its flag, or the plain value of Python:

        durations          seconds, a timedelta, "12h" or "1-12:00:00"; eviction="never"
        grace              "0s" kills at once, whereas the number 0 means the default
        numbers, switches  5 or "5"; True or "true"
        memory, cpus       bytes or "64G"; 0.5 or "500m"
        signals            signal.SIGUSR1 or "USR1"; warn=(signal.SIGUSR1, 300) or "USR1@5m"
        procs              16, or for an elastic size (16, 64) or "16:64"
        shape, give_up_on  [2, 3] or "2,3"
        hosts, avoid_hosts ["a", "b"] or "gpu[01-04],big"
        backoff            (1, 300) or "1s-5m"
        hang_after         a duration, "auto", {"": "5m", "start": "20m"} or "5m,start=20m"
        image              "registry.example.org/lab/train:1", "./train.sif" or a Path
        mounts             ["/data:/input:ro", Path("results")]

    env, labels and on are mappings. secret_env is one too, or a list of names in your environment.
    image needs the command muster in your PATH. Without a command, the image's entry point runs.
    spec is merged into the result.
    """

    procs: Procs | None
    procs_per_host: int | None
    devices: int | None
    env: Mapping[str, StrPath] | None
    secret_env: Mapping[str, StrPath] | Sequence[str] | None
    cwd: StrPath | None
    labels: Mapping[str, StrPath] | None
    on: Mapping[str, str] | None
    priority: int | None
    restart: Literal["never", "rank", "all"] | None
    max_restarts: int | None
    grace: Span | None
    replace: bool
    spec: api.WorldSpec | None


class SubmitSettings(WorldSettings, total=False):
    """The keywords of Client.submit, and of a role."""

    log_file: StrPath | None
    error_file: StrPath | None
    store_script: bool
    hold: bool
    begin: Begin | None
    requeue_at_limit: int | None


_OF_STARTUP = "mpi", "mpirun", "jax", "no_torchrun", "standby", "watch_collectives"
_OF_COMMAND = "env", "secret_env", "cwd", "devices", "ready", "master_port", "stop_signal", "signal_to", *_OF_STARTUP
_OF_PROGRAM = "hang_after", "replace_after", "finish_within"
_OF_RESTART = "max_restarts", "restart_window", "backoff", "give_up_on"
_NUMBERS = (
    "gpus", "devices", "max_processes", "procs_per_host", "priority", "master_port", "max_restarts", "requeue_at_limit",
    "replicas", "min_replicas", "at_once", "max_failed",
)  # fmt: skip
_SWITCHES = (
    *_OF_STARTUP, "open", "distinct_hosts", "whole_hosts", "requeue", "preemptible", "private", "replace", "store_script",
    "after_namesakes", "hold",
)  # fmt: skip
_NEVER = _AUTO = -1
_MAX_EXIT_CODE = 255


def upsert_request(world: str, command: Sequence[StrPath], settings: WorldSettings) -> api.UpsertWorldRequest:
    """Return the request that `muster world create` sends. The cluster checks its own limits."""
    _check_keywords(settings)
    settings = from_text(settings)
    program, restart = _program(command, settings), _restart(settings)
    spec = api.WorldSpec(
        world=text("world", world),
        shape=_shape(settings),
        elastic=_elastic(settings),
        exec=program,
        procs_per_host=settings.get("procs_per_host"),
        distinct_hosts=settings.get("distinct_hosts"),
        whole_hosts=settings.get("whole_hosts"),
        hosts=host_names("hosts", settings.get("hosts")),
        avoid_hosts=host_names("avoid_hosts", settings.get("avoid_hosts")),
        requeue=settings.get("requeue"),
        preemptible=settings.get("preemptible"),
        private=settings.get("private"),
        priority=settings.get("priority"),
        on=to_labels(settings.get("on"), "on"),
        needs=sorted({text("needs", feature) for feature in _items(settings.get("needs") or "")}),
        same=text("same", settings.get("same") or ""),
        resources=resources(settings.get("gpus"), settings.get("cpus") or 0, settings.get("memory") or 0, settings.get("max_processes")),
        time_limit_ns=limit_ns("time", settings.get("time")),
        warn=warning(settings.get("warn")),
        on_failure=_choice("on_failure", settings.get("on_failure"), stop=api.FAILURE_POLICY_STOP, keep=api.FAILURE_POLICY_KEEP),
        restart=restart,
        hang=_hang(settings),
        replace_after_ns=None if (after := settings.get("replace_after")) is None else duration_ns("replace_after", after),
        finish_within_ns=_positive_ns("finish_within", settings.get("finish_within")),
        address=text("address", settings.get("address") or ""),
        notify=text("notify", settings.get("notify") or ""),
        mail=to_mail(settings.get("mail_type"), settings.get("mail_user")),
        timeouts=_timeouts(settings),
    )
    if settings.get("hosts") is not None and not spec.hosts:  # an empty result of a search must not mean all hosts
        raise ValueError("cannot use hosts: it is empty; give names, such as 'gpu[01-04]', or None")
    if (merged := settings.get("spec")) is not None:
        if merged.HasField("shape"):
            spec.ClearField("shape")
        spec.MergeFrom(merged)
    if not spec.HasField("exec"):
        _refuse_any(settings, _OF_PROGRAM, "needs a program; give a command")
    if not spec.HasField("restart") and settings.get("on_hang") == "restart":
        raise ValueError("cannot use on_hang: 'restart' needs restart='all' or restart='rank'")
    return api.UpsertWorldRequest(spec=spec, labels=to_labels(settings.get("labels")), replace_ended=settings.get("replace"))


def from_text(settings: _S) -> _S:
    """Return a copy of some keywords, in which numbers and switches are no longer text."""
    plain = dict(settings)
    for keyword, value in settings.items():
        if isinstance(value, str) and value and keyword in _NUMBERS:
            plain[keyword] = _number(keyword, value)
        elif isinstance(value, str) and value and keyword in _SWITCHES:
            plain[keyword] = _switch(keyword, value)
    return cast(_S, plain)


def _number(keyword: str, given: str) -> int:
    if not re.fullmatch(r"[+-]?[0-9]{1,20}", given.strip()):
        raise ValueError(f"cannot use {keyword}: {given!r:.80} is not a whole number; give one such as 3")
    return int(given)


def _switch(keyword: str, given: str) -> bool:
    if not is_true(given) and given.strip().lower() not in ("0", "false", "f", "no", "n", "off"):
        raise ValueError(f"cannot use {keyword}: {given!r:.80} is neither true nor false; give True or False")
    return is_true(given)


def to_labels(labels: Mapping[str, StrPath] | None, field: str = "labels") -> list[api.Label]:
    return [api.Label(key=text(field, key), value=text(f"{field}[{key!r}]", value)) for key, value in sorted((labels or {}).items())]


def to_exec(
    command: Sequence[StrPath], env: Mapping[str, StrPath] | None, secret_env: Mapping[str, StrPath] | None, cwd: StrPath
) -> api.Exec:
    words = to_words(command)
    # The value of a secret variable may have any bytes.
    secrets = [api.SecretVariable(name=text("secret_env", name), value=os.fsencode(v)) for name, v in sorted((secret_env or {}).items())]
    return api.Exec(
        program=words[0] if words else "",
        args=words[1:],
        variables=to_labels(env, "env"),
        secrets=secrets,
        working_directory=text("cwd", cwd),
    )


def to_words(command: Sequence[StrPath]) -> list[str]:
    if isinstance(command, (str, os.PathLike)):
        raise TypeError("cannot use the command: it is a string or a path; give a list of the program and its arguments")
    return [text(f"command[{i}]", word) for i, word in enumerate(command or ())]


def _check_keywords(settings: WorldSettings) -> None:
    for keyword in settings.keys() - WorldSettings.__annotations__.keys():
        if keyword in SubmitSettings.__annotations__:
            raise TypeError(f"cannot use the keyword {keyword!r}: it applies only to jobs; use submit")
        similar = difflib.get_close_matches(keyword, SubmitSettings.__annotations__, 1)
        advice = f"did you mean {similar[0]!r}?" if similar else "see help(muster.WorldSettings)"
        raise TypeError(f"cannot use the keyword {keyword!r}: a world has no such setting; {advice}")


def _refuse_any(settings: Mapping[str, object], keywords: Iterable[str], why: str) -> None:
    for keyword in keywords:
        if settings.get(keyword) is not None:
            raise ValueError(f"cannot use {keyword}: it {why}")


def _choice(field: str, given: str | None, **choices: _T) -> _T | None:
    if given is not None and given not in choices:
        raise ValueError(f"cannot use {field}: {given!r:.80} is unknown; give {' or '.join(map(repr, choices))}")
    return None if given is None else choices[given]


def _items(given: Iterable[str] | str) -> Iterable[str]:
    return given.replace(",", " ").split() if isinstance(given, str) else given


def _positive_ns(field: str, span: Span | None) -> int:
    """Return 0 for None. A duration of 0 is refused, since a server would read it as none."""
    if span is None:
        return 0
    if not (ns := duration_ns(field, span)):
        raise ValueError(f"cannot use {field}: it is 0; give a duration above 0, or None")
    return ns


def _proc_range(procs: Procs | None) -> tuple[int, int]:
    """Return the least and the greatest number of procs."""
    if procs is None:
        return 1, 1
    if not isinstance(procs, (str, tuple, list)):
        return procs, procs
    ends = [int(end) if end.strip().isdecimal() else 0 for end in procs.split(":")] if isinstance(procs, str) else list(procs)
    if len(ends) not in (1, 2) or not 0 < ends[0] <= ends[-1]:
        raise ValueError(f"cannot use procs: {procs!r:.80} is not a number or a range; give one such as 16 or (16, 64)")
    return ends[0], ends[-1]


def _elastic(settings: WorldSettings) -> api.Elastic | None:
    least, most = _proc_range(settings.get("procs"))
    if least == most:
        _refuse_any(settings, ["grow_after"], "needs a range of sizes; give one such as procs=(16, 64)")
        return None
    return api.Elastic(min_procs=least, max_procs=most, grow_after_ns=_positive_ns("grow_after", settings.get("grow_after")))


def _shape(settings: WorldSettings) -> api.Shape:
    procs, shape, is_open = settings.get("procs"), settings.get("shape"), bool(settings.get("open"))
    if (procs is not None) + (shape is not None) + is_open > 1:
        raise ValueError("cannot use procs, shape and open together: give one of them")
    if is_open:
        return api.Shape(open=True)
    if shape is None:
        return api.Shape(dims=[_proc_range(procs)[0]])
    dims = [int(dim) if dim.isdecimal() else 0 for dim in _items(shape.replace("x", ","))] if isinstance(shape, str) else list(shape)
    if min(dims, default=0) < 1:
        raise ValueError(f"cannot use shape: {shape!r:.80} is not a valid shape; give dimensions of at least 1, such as [2, 3]")
    return api.Shape(dims=dims)


def _program(command: Sequence[StrPath], settings: WorldSettings) -> api.Exec | None:
    program = to_exec(command, settings.get("env"), _secrets(settings.get("secret_env") or {}), settings.get("cwd") or "")
    if (image := to_image(settings.get("image"), settings.get("mounts"), bool(settings.get("writable")))) is not None:
        program.image.CopyFrom(image)
    elif not command:
        _refuse_any({keyword: value or None for keyword, value in settings.items()}, _OF_COMMAND, "needs a program; give a command")
        return None
    program.devices_per_proc, program.master_port = settings.get("devices") or 0, settings.get("master_port") or 0
    program.ready_join = bool(_choice("ready", settings.get("ready"), start=False, join=True))
    program.mpirun, program.jax = bool(settings.get("mpirun")), bool(settings.get("jax"))
    program.no_torchrun = bool(settings.get("no_torchrun"))
    program.watch_collectives = bool(settings.get("watch_collectives"))
    program.standby = bool(settings.get("standby"))
    program.signal_to = (
        _choice("signal_to", settings.get("signal_to"), program=api.Exec.SIGNAL_TO_PROGRAM, group=api.Exec.SIGNAL_TO_GROUP) or 0
    )
    if (mpi := settings.get("mpi")) is not None:
        program.mpi = mpi
    if (stop_signal := settings.get("stop_signal")) is not None:
        program.stop_signal = signal_number("stop_signal", stop_signal)
    return program


def _secrets(given: Mapping[str, StrPath] | Sequence[str]) -> Mapping[str, StrPath]:
    if hasattr(given, "items"):
        return dict(given.items())
    names = list(_items(given))
    for name in names:
        if name not in os.environ:  # the error must not repeat a value
            raise ValueError(f"cannot use secret_env: your environment has no {name.partition('=')[0]!r:.80}; set it, or give a mapping")
    return {name: os.environ[name] for name in names}


def _restart(settings: WorldSettings) -> api.RestartPolicy | None:
    if settings.get("requeue") and settings.get("restart") is None:
        settings = settings.copy()
        settings["restart"] = "all"
        settings["max_restarts"] = settings.get("max_restarts") or 0
    if settings.get("requeue") and settings.get("restart") in ("never", "rank"):
        raise ValueError("cannot use requeue: it restarts all ranks; omit restart, or give restart='all'")
    ranks = _choice("restart", settings.get("restart"), never=0, rank=api.RestartPolicy.RANKS_FAILED, all=api.RestartPolicy.RANKS_ALL)
    if not ranks:
        given = {**settings, "standby": settings.get("standby") or None}
        _refuse_any(given, [*_OF_RESTART, "standby"], "needs restart='all' or restart='rank'")
        return None
    max_restarts, window = settings.get("max_restarts"), settings.get("restart_window")
    pause, max_pause = _backoff(settings.get("backoff"))
    return api.RestartPolicy(
        ranks=ranks,
        max_restarts=3 if max_restarts is None else max_restarts,
        window_ns=0 if window is None or is_never(window) else duration_ns("restart_window", window),
        pause_ns=pause,
        max_pause_ns=max_pause,
        first_at_once=bool(settings.get("standby")) and settings.get("backoff") is None,
        give_up_on=_exit_codes(settings.get("give_up_on")),
    )


def _backoff(given: Span | tuple[Span, Span] | None) -> tuple[int, int]:
    if given is None:
        given = "1s-5m"
    spans: Sequence[Span]
    if isinstance(given, str) and not re.fullmatch(r"\d+-\d+:[\d:]+", given):  # not Slurm's DAYS-HOURS:MINUTES
        spans = given.split("-")
    else:
        spans = given if isinstance(given, (tuple, list)) else [given]
    pauses = [duration_ns("backoff", span) for span in spans]
    if len(pauses) not in (1, 2) or pauses[0] > pauses[-1]:
        raise ValueError(f"cannot use backoff: {given!r:.80} is not a range; give the initial and maximum delay, such as '1s-5m'")
    return pauses[0], pauses[-1]


def _exit_codes(given: Iterable[int] | int | str | None) -> list[int]:
    if given is None:
        return []
    codes: list[int] = []
    for item in _items(str(given) if isinstance(given, (str, int)) else map(str, given)):
        span = re.fullmatch(r"(\d{1,3})(?:-(\d{1,3}))?", item)
        first, last = (int(span[1]), int(span[2] or span[1])) if span else (0, 0)
        if not 1 <= first <= last <= _MAX_EXIT_CODE:
            raise ValueError(f"cannot use give_up_on: {item!r:.80} is not an exit code; give codes from 1 to {_MAX_EXIT_CODE}")
        codes += range(first, last + 1)
    return sorted(codes)


def _hang(settings: WorldSettings) -> api.HangPolicy | None:
    given = settings.get("hang_after")
    if given is None:
        _refuse_any(settings, ["on_hang"], "needs hang_after")
        return None
    limits: Mapping[str, Span]
    if isinstance(given, str):
        limits = {phase.strip(): limit.strip() for phase, _, limit in (part.rpartition("=") for part in given.split(","))}
    else:
        limits = given if isinstance(given, Mapping) else {"": given}
    if not limits:
        raise ValueError("cannot use hang_after: it is empty; give a duration, 'auto', or a duration for each phase")
    policy = api.HangPolicy(restart=_choice("on_hang", settings.get("on_hang"), report=False, restart=True))
    for phase, limit in limits.items():
        if phase:
            policy.phases.append(api.PhaseLimit(phase=text("hang_after", phase), after_ns=_positive_ns("hang_after", limit)))
        else:
            policy.after_ns = _AUTO if limit == "auto" else _positive_ns("hang_after", limit)
    return policy


def _timeouts(settings: WorldSettings) -> api.Timeouts | None:
    never_evicts = is_never(settings.get("eviction")) or settings.get("eviction") == math.inf
    timeouts = api.Timeouts(
        report_interval_ns=_positive_ns("report_interval", settings.get("report_interval")),
        lease_ns=_positive_ns("lease", settings.get("lease")),
        start_ns=_positive_ns("start_timeout", settings.get("start_timeout")),
        eviction_ns=_NEVER if never_evicts else _positive_ns("eviction", settings.get("eviction")),
        delivery_ns=_positive_ns("delivery_timeout", settings.get("delivery_timeout")),
        proc_timeout_ns=grace_ns(settings.get("grace")),
    )
    return None if timeouts == api.Timeouts() else timeouts
