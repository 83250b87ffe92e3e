"""The hold and the begin time of a new job."""

from __future__ import annotations

import contextlib
import re
from datetime import date, datetime, time, timedelta
from typing import TypeAlias

from . import api
from ._resources import Span, duration_ns

Begin: TypeAlias = "date | Span"

_NAMED_CLOCKS = {"midnight": "00:00", "noon": "12:00", "fika": "15:00", "teatime": "16:00"}
_NAMED_DAYS = {"today": 0, "tomorrow": 1}
# A longer delay is probably a timestamp.
_MAX_DELAY = timedelta(days=20 * 365)


def add_deferral(request: api.UpsertWorldRequest | api.SubmitJobRequest, hold: bool | None, begin: Begin | None) -> None:
    """Ask for a hold and a begin time. A time that has passed is left out, so that older clusters accept it."""
    if hold:
        request.deferral.hold.SetInParent()
    now = datetime.now().astimezone()
    moment = now if begin is None else to_moment(begin, now)
    if moment > now:
        request.deferral.begin_unix_ms = round(moment.timestamp() * 1000)


def to_moment(begin: Begin, now: datetime) -> datetime:
    """Return a time with a zone. A duration counts from now, and a time without a zone is local."""
    if isinstance(begin, datetime):
        return begin.astimezone()
    if isinstance(begin, date):
        return datetime.combine(begin, time()).astimezone()
    if isinstance(begin, str):
        begin = begin.strip()
        moment = _parse_time(begin.lower(), now)
        if moment is not None:
            return moment
        begin = re.sub(r"^(now *\+|in |\+)", "", re.sub(r"^now *\+(\d+)$", r"\1s", begin))
    try:
        delay = timedelta(microseconds=duration_ns("begin", begin) // 1000)
    except ValueError:
        delay = timedelta.max
    if delay > _MAX_DELAY:
        advice = "give a datetime, a duration such as '2h', or a time such as '18:00', 'tomorrow' or '2026-03-01T08:00'"
        raise ValueError(f"cannot use begin: {begin!r:.80} is neither a time nor a delay; {advice}")
    return now + delay


def _parse_time(word: str, now: datetime) -> datetime | None:
    """Return None for a text that is not a time. A time of day means its next occurrence."""
    if word == "now":
        return now
    if word in _NAMED_DAYS:
        return to_moment(now.date() + timedelta(days=_NAMED_DAYS[word]), now)
    word = re.sub(r" ?(z|utc)$", "+00:00", _NAMED_CLOCKS.get(word, word))
    with contextlib.suppress(ValueError):
        if re.match(r"\d{4}-", word):
            return datetime.fromisoformat(word).astimezone()
        if re.match(r"\d\d?:", word):
            clock = time.fromisoformat(re.sub(r"^(\d):", r"0\1:", word))
            days = (now.astimezone(clock.tzinfo).date() + timedelta(days=n) for n in (0, 1))
            return next(moment for day in days if (moment := datetime.combine(day, clock).astimezone()) >= now)
    return None
