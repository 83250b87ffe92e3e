"""The entries that .gitignore and .musterignore files leave out of an upload."""

from __future__ import annotations

import os
import re
from dataclasses import dataclass
from pathlib import Path

from . import _input
from ._errors import ConfigError, UploadError

MUSTER_IGNORE = ".musterignore"
_MAX_BYTES = 1 << 20
# Other programs keep passwords and keys in these. Servers and backups store archives without encryption.
_CREDENTIAL_FILE = re.compile(
    r"(^|/)([^/]*\.env|\.env\.[^/]+|\.envrc|\.netrc|\.npmrc|\.pgpass|\.pypirc|\.git-credentials|"
    r"id_(rsa|dsa|ecdsa|ed25519)|\.aws/credentials|\.kube/config|\.docker/config\.json|kaggle\.json)\Z"
)
# pathspec also matches the content of a matching directory, so "!src/" would bring back src/a.log.
# Git does not. Patterns and paths therefore get a last element that no real path has.
_END = "/\0"
# Git's notation within brackets that older versions of pathspec lack.
_BRACKETS = {
    "[^": "[!",
    "[:digit:]": "0-9",
    "[:xdigit:]": "0-9A-Fa-f",
    "[:lower:]": "a-z",
    "[:upper:]": "A-Z",
    "[:alpha:]": "A-Za-z",
    "[:alnum:]": "0-9A-Za-z",
    "[:blank:]": " \t",
    "[:space:]": " \t-\r",
}
_BRACKET = re.compile("|".join([r"\\.", *(re.escape(notation) for notation in _BRACKETS)]))


@dataclass(frozen=True)
class _Pattern:
    regex: re.Pattern[str]
    base: str | None  # the directory of its file, with a final "/"; None if it matches names at any depth
    ignores: bool
    only_directories: bool


@dataclass(frozen=True)
class Ignores:
    """The patterns that apply in one directory. Paths are absolute."""

    git: tuple[_Pattern, ...] = ()
    muster: tuple[_Pattern, ...] = ()

    @staticmethod
    def above(directory: str) -> Ignores:
        """Return the patterns that a directory inherits within its repository.

        One that is ignored itself inherits none, since the user has asked for it by name.
        """
        parents = [str(parent) for parent in Path(directory).parents]
        top = next((i for i, parent in enumerate(parents) if _is_repository(parent)), None)
        ignores = Ignores()
        if top is not None and not _is_repository(directory):
            for parent in parents[top::-1]:
                ignores = ignores.enter(parent)
        return Ignores() if any(ignores.matches(path, True) for path in [directory, *parents[: top or 0]]) else ignores

    def enter(self, directory: str) -> Ignores:
        """Return the patterns of a subdirectory, with those of its files."""
        inherited = () if self.git and _is_repository(directory) else self.git  # as in git, a submodule has only its own
        return Ignores(inherited + _read(directory, ".gitignore"), self.muster + _read(directory, MUSTER_IGNORE))

    def matches(self, path: str, is_directory: bool) -> bool:
        """Report whether an entry stays behind, given that its directory does not."""
        # Bytecode is valid only for the times that its sources have here, and each run could change the hash.
        is_bytecode = is_directory and os.path.basename(path) == "__pycache__"
        return _decide(self.git + self.muster, path, is_directory, default=is_bytecode)

    def withholds(self, path: str) -> bool:
        """Report whether a file stays behind because its name suggests credentials. "!.env" in .musterignore lets one travel."""
        is_suspect = _CREDENTIAL_FILE.search(path) is not None and not path.endswith((".example", ".sample", ".template"))
        return is_suspect and _decide(self.muster, path, False, default=True)


def _decide(patterns: tuple[_Pattern, ...], path: str, is_directory: bool, default: bool) -> bool:
    for pattern in reversed(patterns):  # the last match counts
        applies = (is_directory or not pattern.only_directories) and path.startswith(pattern.base or "")
        if applies and pattern.regex.search((path[len(pattern.base) :] if pattern.base else os.path.basename(path)) + _END):
            return pattern.ignores
    return default


def _is_repository(directory: str) -> bool:
    return os.path.lexists(os.path.join(directory, ".git"))


def _read(directory: str, name: str) -> tuple[_Pattern, ...]:
    if not os.path.isfile(path := os.path.join(directory, name)):
        return ()
    try:
        with open(path, "rb") as file:
            content = file.read(_MAX_BYTES + 1)
    except OSError as error:
        raise UploadError(f"cannot read {path!r}: {error.strerror}; make it readable") from None
    if len(content) > _MAX_BYTES:
        raise UploadError(f"cannot read {path!r}: it has more than {_MAX_BYTES} bytes; shorten it")
    try:
        text = _input.decode(content, repr(path), lenient=True)
    except ConfigError as error:
        raise UploadError(str(error)) from None
    text = os.fsdecode(text.encode(errors="surrogateescape"))  # git compares bytes, whatever the locale is
    # In a file with LF, another CR may belong to a name, as in the "Icon\r" of macOS.
    lines = re.split("\r?\n" if "\n" in text else "\r", text)
    return tuple(filter(None, (_parse(line, path) for line in lines if not line.startswith("#"))))


def _parse(line: str, file: str) -> _Pattern | None:
    """Return None for a line that matches nothing."""
    glob = line.rstrip(" ")
    if glob != line and (len(glob) - len(glob.rstrip("\\"))) % 2:  # the first space is escaped
        glob += " "
    ignores, only_directories = not glob.startswith("!"), glob.endswith("/")
    glob = glob.removeprefix("!").removesuffix("/")
    if not glob.strip("/"):
        return None
    base = os.path.join(os.path.dirname(file), "") if "/" in glob else None
    glob = "/" + _BRACKET.sub(lambda found: _BRACKETS.get(found[0], found[0]), glob.removeprefix("/"))
    if glob.endswith("/**"):  # it matches the content of a directory, and not the directory
        glob += "/*"
    regex = _compile(glob + _END, file)
    return _Pattern(regex, base, ignores, only_directories) if regex else None


def _compile(glob: str, file: str) -> re.Pattern[str] | None:
    try:
        from pathspec import GitIgnoreSpec
    except ImportError:
        raise UploadError(
            f"reading {file!r} needs pathspec 0.11 or newer; run 'pip install pathspec', or install Debian's python3-pathspec"
        ) from None
    try:
        regex = getattr(next(iter(GitIgnoreSpec.from_lines([glob]).patterns), None), "regex", None)
    except (ValueError, re.error):  # git ignores such a line too
        return None
    return re.compile(regex.pattern, re.DOTALL) if regex else None  # a name may have an LF
