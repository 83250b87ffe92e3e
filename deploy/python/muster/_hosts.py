"""Names of hosts, as the keywords hosts and avoid_hosts take them."""

from __future__ import annotations

import re
from collections.abc import Iterable

from ._input import text

_MAX_HOSTS = 1024
_ENTRY = re.compile(r"(?:\[[^][]*\]|[^\s,;])+")
_RANGES = re.compile(r"\[([\d, -]+)\]", re.ASCII)
_RANGE = re.compile(r" *(\d{1,19}) *(?:- *(\d{1,19}) *)?", re.ASCII)


def host_names(keyword: str, given: Iterable[str] | str | None) -> list[str]:
    """Return the hosts of a list or a text with ranges such as gpu[01-04], sorted and each once."""
    listed = given if isinstance(given, str) else ",".join(given or ())
    names: set[str] = set()
    for entry in _ENTRY.findall(text(keyword, listed)):
        expanded = _expand(entry)
        names.update(expanded)
        if not expanded or len(names) > _MAX_HOSTS:
            advice = f"give at most {_MAX_HOSTS} hosts, as names and ascending ranges such as gpu[01-04]"
            raise ValueError(f"cannot use {keyword}: {listed!r:.80} is invalid; {advice}")
    return sorted(names)


def _expand(entry: str) -> list[str]:
    """Return the hosts of one entry; none if a range is broken, or they are too many."""
    first_text, *rest = _RANGES.split(entry)  # lists of ranges alternate with the texts after them
    hosts = [first_text]
    for ranges, after in zip(rest[::2], rest[1::2], strict=True):
        longer: list[str] = []
        for part in ranges.split(","):
            if not (ends := _RANGE.fullmatch(part)):
                return []
            first, last = int(ends[1]), int(ends[2] or ends[1])
            if not 0 < (last - first + 1) * len(hosts) <= _MAX_HOSTS - len(longer):
                return []
            longer += [host + str(number).zfill(len(ends[1])) + after for host in hosts for number in range(first, last + 1)]
        hosts = longer
    return [] if re.search(r"[][]", hosts[0]) else hosts
