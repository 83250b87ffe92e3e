"""Resources and time limits, in the forms of Python and in the usual ones of the command line."""

from __future__ import annotations

import math
import re
import signal
import time
import warnings
from datetime import date, datetime, timezone
from fractions import Fraction
from typing import TypeAlias

from . import api
from ._input import Duration, seconds

Span: TypeAlias = "Duration | str"
Warn: TypeAlias = "str | tuple[int | str, Span]"

_NUMBER = r"\d{1,20}(?:\.\d{1,20})?"
_SIZE = re.compile(rf"({_NUMBER}) ?(?:([kmgt])(i|ib|b)?|b)?", re.ASCII | re.IGNORECASE)
_SECOND = 10**9
_UNITS = {
    name: ns
    for ns, names in {
        1: "ns",
        10**3: "us µs μs",
        10**6: "ms msec msecs millisecond milliseconds",
        _SECOND: "s sec secs second seconds",
        60 * _SECOND: "m min mins minute minutes",
        3600 * _SECOND: "h hr hrs hour hours",
        86400 * _SECOND: "d day days",
        7 * 86400 * _SECOND: "w wk week weeks",
        365 * 86400 * _SECOND: "y yr year years",
    }.items()
    for name in names.split()
}
_PART = rf"({_NUMBER}) ?([a-zµμ]+),? ?"
# Slurm's forms, except for the two that people also use with another meaning.
_SLURM = re.compile(r"()(\d{1,9}):(\d\d?):(\d\d?)|(\d{1,9})-(\d\d?)(?::(\d\d?)(?::(\d\d?))?)?", re.ASCII)
_YEAR = 365 * 86400
_MAX_SIGNAL = 64


def _parse_ns(field: str, span: str) -> int:
    if clock := _SLURM.fullmatch(span):
        return sum(int(n or 0) * _UNITS[unit] for n, unit in zip(clock.groups(), "dhms" * 2, strict=True))
    parts = re.findall(_PART, span.lower()) if re.fullmatch(f"(?:{_PART})+", span.lower()) else []
    may_be_months = re.fullmatch(f"{_NUMBER} ?M", span)
    if span != "0" and (not parts or may_be_months or any(unit not in _UNITS for _, unit in parts)):
        raise ValueError(f"cannot use {field}: {span!r:.80} is not a duration; give seconds, a timedelta, or text such as '1h30m'")
    return int(sum(Fraction(n) * _UNITS[unit] for n, unit in parts))


def duration_ns(field: str, span: Span) -> int:
    """Return a duration of 0 or more in nanoseconds."""
    ns = _parse_ns(field, span.strip()) if isinstance(span, str) else seconds(span) * _SECOND
    if not 0 <= ns < 1 << 63:
        raise ValueError(f"cannot use {field}: {span} is out of range; give a duration from 0 to 292 years")
    return round(ns)


class Default(int):
    """The default of a parameter, which differs from the same number given by a caller only in its type."""


DEFAULT_GRACE = Default(0)
_LEAST_GRACE_NS = _SECOND // 10  # servers read 0 as the default, and accept no shorter grace period for a world


def grace_ns(grace: Span | None) -> int:
    """Return a grace period, and 0 for the default. Programs rely on the number 0 to mean the default."""
    if grace is None or grace is DEFAULT_GRACE:
        return 0
    if not grace:
        warnings.warn("grace=0 means the default grace period; omit it, or give '0s' to kill at once", RuntimeWarning, stacklevel=3)
        return 0
    return duration_ns("grace", grace) or _LEAST_GRACE_NS


def is_never(span: Span | None) -> bool:
    """Report whether a text switches a limit off."""
    return isinstance(span, str) and span.strip().lower() in ("never", "none", "unlimited", "infinite")


def limit_ns(field: str, span: Span | None) -> int:
    """Return a limit in nanoseconds, and 0 for None. A limit of 0 is refused, since a server would read it as none."""
    if span is None or is_never(span):
        return 0
    if not _SECOND <= (limit := duration_ns(field, span)) <= _YEAR * _SECOND:
        raise ValueError(f"cannot use {field}: {span} is out of range; give a duration from 1 second to 365 days, or None")
    return limit


def _bytes(memory: float | str) -> int:
    if not isinstance(memory, str) or memory.strip().isdecimal():
        if 0 < float(memory) < 1 << 20:
            raise ValueError(f"cannot use memory: {memory} bytes is too little for a program; give a unit, as in '{memory}G'")
        return _count("memory", float(memory), 1)
    if not (size := _SIZE.fullmatch(memory.strip())):
        raise ValueError(f"cannot use memory: {memory!r:.80} is not a size; give bytes, or text such as '16G'")
    number, prefix, rest = (part.lower() for part in size.groups(""))
    scale: int = (1000 if rest == "b" else 1024) ** " kmgt".index(prefix)
    return math.ceil(Fraction(number) * scale)


def _count(field: str, amount: float, scale: int) -> int:
    """Round to whole units, but never to 0, which means that nothing is counted."""
    if not 0 <= amount < math.inf:
        raise ValueError(f"cannot use {field}: {amount} is out of range; give a positive number")
    return max(round(amount * scale), int(amount > 0))


def _milli_cpus(cpus: float | str) -> int:
    if not isinstance(cpus, str):
        return _count("cpus", cpus, 1000)
    if not (amount := re.fullmatch(f"({_NUMBER}) ?(m?)", cpus.strip())):
        raise ValueError(f"cannot use cpus: {cpus!r:.80} is not a number of CPUs; give one such as 4, 0.5 or '500m'")
    return _count("cpus", float(amount[1]), 1 if amount[2] else 1000)


def resources(gpus: int | None, cpus: float | str, memory: float | str, max_processes: int | None = None) -> api.Resources | None:
    """Return None if nothing is requested."""
    wanted = api.Resources(gpus=gpus, milli_cpus=_milli_cpus(cpus or 0), memory_bytes=_bytes(memory or 0), max_processes=max_processes)
    return None if wanted == api.Resources() else wanted


def default_resources(cpus_per_gpu: float | str | None, per_gpu: float | str | None, per_cpu: float | str | None) -> api.TeamLimits:
    """Return the defaults of a team. per_gpu and per_cpu are amounts of memory."""
    return api.TeamLimits(
        default_milli_cpus_per_gpu=_milli_cpus(cpus_per_gpu or 0),
        default_memory_bytes_per_gpu=_bytes(per_gpu or 0),
        default_memory_bytes_per_cpu=_bytes(per_cpu or 0),
    )


def warning(warn: Warn | None) -> api.TimeWarning | None:
    if warn is None:
        return None
    parts = warn.split("@") if isinstance(warn, str) else warn
    if not isinstance(parts, (tuple, list)) or len(parts) != 2 or parts[1] is None:
        raise ValueError(f"cannot use warn: {warn!r:.80} is not a signal with a time; give 'USR1@5m' or (signal.SIGUSR1, 300)")
    return api.TimeWarning(signal=signal_number("warn", parts[0]), before_ns=limit_ns("warn", parts[1]))


def signal_number(field: str, name: int | str) -> int:
    """Return the number of a signal that a program can handle."""
    if isinstance(name, int) or name.isdecimal():
        number = int(name)
    else:
        number = int(signal.Signals.__members__.get("SIG" + name.strip().upper().removeprefix("SIG"), 0))
    if not 1 <= number <= _MAX_SIGNAL or number in (signal.SIGKILL, signal.SIGSTOP):
        raise ValueError(f"cannot use {field}: {name!r:.80} is not a signal that a program can handle; give one such as 'USR1'")
    return number


def since_ms(since: date | Span | None) -> int:
    """Return a moment in Unix milliseconds, and 0 for None. A duration counts back from now."""
    if since is None:
        return 0
    if isinstance(since, datetime):
        moment = since.timestamp()
    elif isinstance(since, date):
        moment = datetime(since.year, since.month, since.day, tzinfo=timezone.utc).timestamp()
    elif (ago := duration_ns("since", since) / _SECOND) <= 20 * _YEAR:  # a greater number is probably a timestamp
        moment = time.time() - ago
    else:
        raise ValueError(f"cannot use since: {since} is out of range; give a duration of up to 20 years, a date or a datetime")
    return max(0, int(moment * 1000))
