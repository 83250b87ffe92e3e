"""The keywords mail_type and mail_user."""

from __future__ import annotations

import re
from collections.abc import Sequence

from . import api
from ._input import text

_FAIL = [api.Mail.OCCASION_FAIL, api.Mail.OCCASION_HANG]
_OCCASIONS = {
    "NONE": [],
    "BEGIN": [api.Mail.OCCASION_BEGIN],
    "END": [api.Mail.OCCASION_END],
    "FAIL": _FAIL,
    "REQUEUE": [api.Mail.OCCASION_REQUEUE],
    "TIME_LIMIT": [api.Mail.OCCASION_TIME_LIMIT],
    "ALL": [api.Mail.OCCASION_BEGIN, api.Mail.OCCASION_END, *_FAIL, api.Mail.OCCASION_REQUEUE],
}


def to_mail(types: Sequence[str] | str | None, users: Sequence[str] | str | None) -> api.Mail | None:
    """Return None if no mail is wanted. The servers check the addresses."""
    if users and not types:
        raise ValueError("cannot use mail_user: no mail events are selected; add mail_type, such as 'END,FAIL'")
    occasions = set()
    for word in _words("mail_type", types):
        if word.upper() not in _OCCASIONS:
            raise ValueError(f"cannot use mail_type: {word!r:.40} is unknown; give {', '.join(_OCCASIONS)}")
        occasions.update(_OCCASIONS[word.upper()])
    return api.Mail(occasions=sorted(occasions), to=_words("mail_user", users)) if occasions else None


def _words(keyword: str, given: Sequence[str] | str | None) -> list[str]:
    lists = [given] if isinstance(given, str) else given or []
    return [word for each in lists for word in re.findall(r"[^,;\s]+", text(keyword, each))]
