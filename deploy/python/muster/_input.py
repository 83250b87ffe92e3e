"""Input as people give it: paths, times, addresses and small files."""

from __future__ import annotations

import codecs
import contextlib
import os
import re
import stat
import sys
import warnings
from collections.abc import Iterable
from datetime import timedelta
from typing import TypeAlias, cast

from ._errors import ConfigError

StrPath: TypeAlias = "str | os.PathLike[str]"
Duration: TypeAlias = "float | timedelta"

_MAX_BYTES = 1 << 20  # of a file that should be small
_NOT_UTF16 = "the text has the byte order mark of UTF-16, but is not valid UTF-16"
_PORT = 7380
_MAX_EXPANDED = 1024  # addresses from ranges
_ITEM = re.compile(r"(?:\[[\d,-]*\]|[^\s,;])+")
_IPV6 = re.compile(r"[0-9A-Fa-f:.]+(?:%.+)?")
_RANGES = re.compile(r"\[(\d{1,9}(?:-\d{1,9})?(?:,\d{1,9}(?:-\d{1,9})?)*)\]", re.ASCII)


def seconds(time: Duration) -> float:
    return time.total_seconds() if isinstance(time, timedelta) else time


def text(field: str, value: StrPath) -> str:
    """Return a value for a string of a request. Raise ValueError if it is not UTF-8."""
    given: object = os.fspath(value) if isinstance(value, os.PathLike) else value
    try:
        if isinstance(given, bytes):
            return given.decode()
        if isinstance(given, str):
            given.encode()
    except UnicodeError:
        raise ValueError(
            f"cannot use {field}: {given!r:.80} is not UTF-8, so nothing was sent; convert the text, or rename the file that it names"
        ) from None
    return cast(str, given)  # protobuf checks other types


def local_path(path: StrPath) -> str:
    """Return a path of this machine, with the home directory for ~ unless the path exists as it is written."""
    return os.fspath(path) if os.path.lexists(path) else os.path.expanduser(path)


def is_true(variable: str) -> bool:
    """Report whether the value of a variable switches something on."""
    return variable.strip().lower() in ("1", "true", "t", "yes", "y", "on")


def addresses(servers: str | Iterable[str]) -> list[str]:
    """Return host:port for each server. A server may be a URL, lack its port, or be a range such as node[1-3]."""
    pending = _ITEM.findall(servers if isinstance(servers, str) else " ".join(servers))[::-1]
    found: list[str] = []
    while pending:
        item = pending.pop()
        if not (ranges := _RANGES.search(item)):
            found.append(_address(item))
            continue
        for part in reversed(ranges[1].split(",")):
            first, _, last = part.partition("-")
            numbers = range(int(last or first), int(first) - 1, -1)
            if not 0 < len(numbers) <= _MAX_EXPANDED - len(found) - len(pending):
                raise ConfigError(f"cannot connect: the server range {part} is empty or too long; give one such as node[1-3]")
            pending += [item[: ranges.start()] + str(n).zfill(len(first)) + item[ranges.end() :] for n in numbers]
    return found


def _address(server: str) -> str:
    server = re.sub(r"(?i)^https?://([^/?#]*).*", r"\1", server).removesuffix("/")
    if server.count(":") > 1 and _IPV6.fullmatch(server):  # and no target of gRPC, such as ipv4:10.0.0.7:7380
        server = f"[{server}]"
    return server if ":" in server.rpartition("]")[2] else f"{server}:{_PORT}"


def decode(content: bytes, source: StrPath, *, lenient: bool = False) -> str:
    """Return a text in UTF-8, or in UTF-16 with its byte order mark, without any marks.

    With lenient, bytes that are not UTF-8 become surrogates, as in paths. Errors show nothing of the text, which may be a secret.
    """
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    decoded = problem = ""
    try:
        decoded = content.decode("utf-16") if is_utf16 else content.decode("utf-8", "surrogateescape" if lenient else "strict")
    except UnicodeDecodeError as error:  # it holds the content, so it must not become the context of our error
        line = content.count(b"\n", 0, error.start) + 1
        problem = _NOT_UTF16 if is_utf16 else f"line {line} is not UTF-8"
    if "\0" in decoded:
        problem = "the text has a NUL byte, so it is binary, UTF-32, or UTF-16 without a byte order mark"
    elif is_utf16 and decoded and b"\0" not in content:  # a shell's $(cat FILE) drops the NUL of each ASCII character
        problem = _NOT_UTF16
    if problem:
        raise ConfigError(f"cannot read {source}: {problem}; save the file as UTF-8")
    return decoded.replace("\ufeff", "")  # files that were joined have a mark at the start of each part


def read(path: StrPath, *, lenient: bool = False) -> str:
    """Return the text of a file that should be small. See decode."""
    try:
        with open(path, "rb") as file:
            content = file.read(_MAX_BYTES + 1)
    except OSError as error:
        raise ConfigError(f"cannot read {path}: {error.strerror}") from None
    if len(content) > _MAX_BYTES:
        raise ConfigError(f"cannot read {path}: the file has more than {_MAX_BYTES} bytes; check that it is the right one")
    return decode(content, path, lenient=lenient)


def is_pipe(path: StrPath) -> bool:
    """Report whether a path leads to a pipe or a terminal, which can be read only once."""
    try:
        mode = os.stat(path).st_mode
    except OSError:
        return False
    return stat.S_ISFIFO(mode) or stat.S_ISCHR(mode)


def config_path(name: str) -> str:
    """Return the path of a file that the client shares with the command line.

    A relative XDG_CONFIG_HOME is ignored. Earlier releases used it, so a file that exists there stays in use.
    """
    if sys.platform == "darwin":
        return os.path.expanduser("~/Library/Application Support/muster/" + name)
    base = os.environ.get("XDG_CONFIG_HOME", "")
    if base and os.path.exists(path := os.path.join(base, "muster", name)):
        if name == "logins" and not os.path.isabs(path):  # other files are only hints
            warnings.warn(
                f"XDG_CONFIG_HOME is relative, so {path} is found only from this directory; set it to an absolute path",
                RuntimeWarning,
                stacklevel=1,
            )
        return path
    base = os.path.expanduser(re.sub(r"^\$(HOME|\{HOME\})(?=/|$)", "~", base))
    return os.path.join(base if os.path.isabs(base) else os.path.expanduser("~/.config"), "muster", name)


def working_directory() -> str:
    """Prefer the path that the shell shows, as the command does. Hosts may resolve its links differently."""
    with contextlib.suppress(OSError):
        if os.path.isabs(shown := os.environ.get("PWD", "")) and os.path.samefile(shown, "."):
            return shown
    try:
        return os.getcwd()
    except OSError as error:
        raise ConfigError(f"cannot find your working directory: {error.strerror}; change to an existing directory") from None


def join_path(directory: str, path: str) -> str:
    """Let a .. after a link lead to the parent of its target, as ls does, unless only the directory of cd exists."""
    lexical, joined = os.path.normpath(os.path.join(directory, path)), directory
    for part in path.split("/"):
        with contextlib.suppress(OSError):  # the directory may exist only on the hosts
            if part == ".." and not os.path.samefile(joined + "/..", os.path.dirname(joined)):
                joined = os.path.realpath(joined)
        joined = os.path.normpath(os.path.join(joined, part))
    return lexical if joined != lexical and not os.path.exists(joined) and os.path.exists(lexical) else joined
