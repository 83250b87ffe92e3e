"""The hold and the begin time of a new job."""

from __future__ import annotations

import contextlib
import re
from datetime import date, datetime, time, timedelta
from typing import TypeAlias

from . import api
from ._resources import duration_ns

Begin: TypeAlias = "date | timedelta | str"

_NAMED_CLOCKS = {"midnight": "00:00", "noon": "12:00", "fika": "15:00", "teatime": "16:00"}
_NAMED_DAYS = {"today": 0, "tomorrow": 1}
_END_YEAR = 2255  # of the calendar of a cluster


def add_deferral(request: api.UpsertWorldRequest | api.SubmitJobRequest, hold: bool | None, begin: Begin | None) -> None:
    """Ask for a hold and a begin time. A time that has passed is left out."""
    if hold:
        request.deferral.hold.SetInParent()
    now = datetime.now().astimezone()
    moment = now if begin is None else to_moment(begin, now)
    if moment > now:
        request.deferral.begin_unix_ms = round(moment.timestamp() * 1000)


def to_moment(begin: Begin, now: datetime) -> datetime:
    """Return a time with a zone. A duration counts from now, and a time without a zone is local."""
    try:
        moment = _read(begin, now)
        is_in_range = moment is None or moment.year < _END_YEAR
    except OverflowError:
        is_in_range = False
    if not is_in_range:
        raise ValueError(f"cannot use begin: {begin!r:.80} is out of range; give a time before the year {_END_YEAR}")
    if moment is None:
        what = "has no unit; in YAML, put a time of day in quotes" if _is_number(begin) else "is neither a time nor a delay"
        advice = "give a datetime, a timedelta, or a text such as '2h', '18:00', 'tomorrow 08:00' or '2026-03-01T08:00'"
        raise ValueError(f"cannot use begin: {begin!r:.80} {what}; {advice}")
    return moment


def _is_number(begin: object) -> bool:
    """Report whether a value is a bare number. YAML 1.1 reads an unquoted 18:00 as 1080, so that is no delay."""
    return re.fullmatch(r"[-+]?[\d_.]+", str(begin).strip()) is not None


def _read(begin: Begin, now: datetime) -> datetime | None:
    """Return None for a value that is neither a time nor a delay."""
    with contextlib.suppress(ValueError):
        if isinstance(begin, timedelta):
            return now + begin
        if isinstance(begin, datetime):
            return begin.astimezone() if begin.year < _END_YEAR else begin
        if isinstance(begin, date):
            return _read(datetime.combine(begin, time()), now)
        if isinstance(begin, str) and not _is_number(begin):
            return _parse_time(begin.strip().lower(), now) or now + _parse_delay(begin.strip())
    return None


def _parse_delay(text: str) -> timedelta:
    span = re.sub(r"^(now *\+|in |\+)", "", re.sub(r"^now *\+(\d+)$", r"\1s", text))
    return timedelta(microseconds=duration_ns("begin", span) // 1000)


def _parse_time(word: str, now: datetime) -> datetime | None:
    """Return None for a text that is not a time. A time of day without a day means its next occurrence."""
    if word == "now":
        return now
    word = re.sub(r" ?(z|utc)$", "+00:00", word)
    with contextlib.suppress(ValueError):
        if re.match(r"\d{4}-\d\d-", word):
            return _read(datetime.fromisoformat(word), now)
        if named := re.fullmatch(r"(today|tomorrow)(?:[ t]+(.+))?", word):
            day = now.date() + timedelta(days=_NAMED_DAYS[named[1]])
            return datetime.combine(day, _parse_clock(named[2] or "midnight")).astimezone()
        clock = _parse_clock(word)
        days = (now.astimezone(clock.tzinfo).date() + timedelta(days=n) for n in (0, 1))
        return next(moment for day in days if (moment := datetime.combine(day, clock).astimezone()) >= now)
    return None


def _parse_clock(word: str) -> time:
    """Read a time of day, such as 18:00, 6:00pm or noon. Raise ValueError for any other text."""
    word = re.sub(r"^(\d):", r"0\1:", _NAMED_CLOCKS.get(word, word))
    if half_day := re.fullmatch(r"(0[1-9]|1[0-2])(:[\d:]+) *([ap])m", word):
        hour = int(half_day[1]) % 12 + (12 if half_day[3] == "p" else 0)
        word = f"{hour:02}{half_day[2]}"
    if not re.match(r"\d\d:", word):
        raise ValueError(f"{word!r} is not a time of day")
    return time.fromisoformat(word)
