"""The indexes of an array, in the forms of `muster submit --array` and of Python."""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterable
from typing import TypeAlias

from . import api

Indexes: TypeAlias = "str | Iterable[int]"

MAX_TASKS = 1_000_000
_MAX_INDEX = (1 << 32) - 1
_RANGE = re.compile(r"(\d{1,10})(?:-(\d{1,10})(?::([1-9]\d{0,9}))?)?", re.ASCII)


def to_array(given: Indexes, at_once: int | None) -> api.Array:
    """Return the array of some indexes. They may have any order, and one that is given twice counts once."""
    if not isinstance(given, Iterable):
        raise TypeError(f"cannot use array: {given!r:.80} is not a list of indexes; give one such as range(100) or '0-99'")
    if isinstance(given, str):
        listed, has_limit, limit = given.strip().strip("[]").partition("%")
        if has_limit and (at_once is not None or not limit.strip().isdecimal()):
            raise ValueError(f"cannot use array: {given!r:.80} has an invalid limit; put one number after the %, or use at_once")
        if re.search(r"[1-9]\d*,000\b", listed):
            raise ValueError(f"cannot use array: commas in {given!r:.80} separate indexes; omit thousands separators")
        at_once = int(limit) if has_limit else at_once
        given = itertools.chain.from_iterable(map(_range, listed.replace(",", " ").split()))
    indexes = list(itertools.islice(given, MAX_TASKS + 1))
    if not 1 <= len(indexes) <= MAX_TASKS:
        raise ValueError(f"cannot use array: it must have 1 to {MAX_TASKS} tasks; let each task do more, or submit several arrays")
    if min(indexes) < 0 or max(indexes) > _MAX_INDEX:
        raise ValueError(f"cannot use array: an index is out of range; give indexes from 0 to {_MAX_INDEX}")
    return api.Array(ranges=_ranges(sorted(set(indexes))), at_once=at_once)


def _range(item: str) -> range:
    found = _RANGE.fullmatch(item)
    if not found or int(found[2] or found[1]) < int(found[1]):
        raise ValueError(f"cannot use array: {item!r:.80} is not a range; use ascending ranges, such as '0-99' or '1,3,5-9:2'")
    return range(int(found[1]), int(found[2] or found[1]) + 1, int(found[3] or 1))


def _ranges(indexes: list[int]) -> list[api.Array.Range]:
    """Join ascending indexes with equal distances, as the command does."""
    ranges, first = [], 0
    while first < len(indexes):
        last, step = first, 1
        if first + 2 < len(indexes) and indexes[first + 1] - indexes[first] == indexes[first + 2] - indexes[first + 1]:
            step = indexes[first + 1] - indexes[first]
        while last + 1 < len(indexes) and indexes[last + 1] - indexes[last] == step:
            last += 1
        ranges.append(api.Array.Range(first=indexes[first], last=indexes[last], step=step))
        first = last + 1
    return ranges
