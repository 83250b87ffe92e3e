"""The frozen copy of a directory: a tar file in gzip, by the rules of the Go package archive."""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import stat
import sys
import tarfile
import zlib
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import PurePath
from typing import IO, NamedTuple

from . import api
from ._errors import UploadError
from ._ignore import MUSTER_IGNORE, Ignores

# The limits of servers and hosts.
MAX_ENTRIES, MAX_NAME_BYTES, MAX_PATH, MAX_ELEMENT = 100_000, 16 << 20, 1023, 255
# The forms of a cluster's secret, and of tokens, invitations and passes.
CREDENTIAL = re.compile("muster-secret-1-[0-9a-v]{56}|m[tigpb]1-[0-9a-v]{78}")
# Files are read in such pieces. Only those of one piece are searched for credentials.
_PIECE = 64 << 10
_MAX_NOTES = 20
# It is quick, since each submit packs, if only to learn the hash.
_COMPRESSION = 2
_GZIP = 16 + zlib.MAX_WBITS  # its header has no time and no name
_LEAVE_OUT = f"list what the job does not need in {MUSTER_IGNORE}"


class _Entry(NamedTuple):
    name: str
    kind: bytes  # as in tar
    size: int = 0
    target: str = ""


class Listing:
    """The entries of an archive. Making it reads no file but those with patterns.

    size is the sum of the files' sizes. notes name the entries that stay behind although no pattern
    says so; pack adds to them.
    """

    def __init__(self, directory: str, limit: int) -> None:
        self.size = 0
        self.notes: list[str] = []
        self._entries: list[_Entry] = []
        self._name_bytes = 0
        try:
            self._directory = os.path.realpath(directory, strict=True)
        except OSError as error:
            raise UploadError(f"{error.strerror}; specify an existing directory") from None
        if not os.path.isdir(self._directory):
            raise UploadError("it is not a directory; specify its parent directory")
        pending = [("", Ignores.above(self._directory))]
        while pending:
            pending += self._scan(*pending.pop())
        self._entries.sort(key=lambda entry: os.fsencode(entry.name))
        if self.size > limit:
            largest = self._largest(lambda entry: entry.size, _size_text)
            raise UploadError(
                f"its files total {_size_text(self.size)}, but the cluster accepts at most {_size_text(limit)}; "
                f"the largest are {largest}; {_LEAVE_OUT}"
            )

    def _path(self, name: str) -> str:
        return os.path.join(self._directory, name) if name else self._directory

    def _note(self, note: str) -> None:
        if len(self.notes) <= _MAX_NOTES:
            self.notes.append(note if len(self.notes) < _MAX_NOTES else "more entries are not uploaded, for similar reasons")

    def _scan(self, directory: str, inherited: Ignores) -> Iterator[tuple[str, Ignores]]:
        """Add the entries of a directory, and yield its subdirectories."""
        with _reading(directory or "."), os.scandir(self._path(directory)) as entries:
            ignores = inherited.enter(self._path(directory))
            for found in entries:
                is_directory = found.is_dir(follow_symlinks=False)
                # Muster's directories are .muster of `make cluster`, and NODE.muster of a server.
                never_travels = found.name == ".git" or is_directory and found.name.endswith(".muster")
                if never_travels or ignores.matches(found.path, is_directory):
                    continue
                name = os.path.join(directory, found.name)
                if found.is_file(follow_symlinks=False) and ignores.withholds(found.path):
                    remedy = f"pass them with secret_env, or add !{found.name} to {MUSTER_IGNORE}"
                    self._note(f"{name!r} is not uploaded, since it may have credentials; {remedy}")
                    continue
                self._add(name)
                if is_directory:
                    yield name, ignores

    def _add(self, name: str) -> None:
        with _reading(name):
            info = os.lstat(self._path(name))
            if stat.S_ISREG(info.st_mode):
                entry = _Entry(name, tarfile.REGTYPE, info.st_size)
            elif stat.S_ISDIR(info.st_mode):
                entry = _Entry(name, tarfile.DIRTYPE)
            elif stat.S_ISLNK(info.st_mode):
                entry = _Entry(name, tarfile.SYMTYPE, target=self._target(name))
            else:
                return self._note(f"{name!r} is not uploaded: it is a socket, a pipe or a device")
        if not _fits(name):
            raise UploadError(f"the path {name[:200]!r}… has more than {MAX_PATH} bytes; shorten it, or list it in {MUSTER_IGNORE}")
        self._entries.append(entry)
        self.size += entry.size
        self._name_bytes += len(os.fsencode(name))
        if len(self._entries) > MAX_ENTRIES or self._name_bytes > MAX_NAME_BYTES:
            raise UploadError(
                f"it has more than {MAX_ENTRIES} entries, or {MAX_NAME_BYTES >> 20} MiB of paths; "
                f"most are in {self._largest(lambda _: 1, str)}; {_LEAVE_OUT}"
            )

    def _target(self, name: str) -> str:
        """Return the target of a link. One that returns by a detour, such as an absolute path, gets the direct way."""
        path = self._path(name)
        if _stays_inside(name, target := os.readlink(path)):
            return target
        with contextlib.suppress(OSError):
            if _stays_inside(name, direct := os.path.relpath(os.path.realpath(path, strict=True), os.path.dirname(path))):
                return direct
        advice = f"replace it with a copy, or list it in {MUSTER_IGNORE}"
        for parent in PurePath(name).parents[:-1]:
            if os.path.lexists(self._path(f"{parent}/pyvenv.cfg")):
                advice = f"a virtual environment does not work elsewhere, so list '{parent}/' in {MUSTER_IGNORE}"
        raise UploadError(f"the link {name!r} leads outside, to {target!r}; {advice}")

    def _largest(self, weight: Callable[[_Entry], int], shown: Callable[[int], str]) -> str:
        """Name the directories at the top and the files with the greatest weights."""
        directories: Counter[str] = Counter()
        for entry in self._entries:
            if "/" in entry.name:
                directories[entry.name.partition("/")[0] + "/"] += weight(entry)
        files = Counter({entry.name: weight(entry) for entry in self._entries if weight(entry) > 1})
        named = [f"{name!r} ({shown(amount)})" for name, amount in directories.most_common(3) + files.most_common(5)]
        return ", ".join(named) or "the directory itself"

    def pack(self, into: IO[bytes], progress: Callable[[int], object]) -> api.Archive:
        """Write the archive, and return its description. progress gets the bytes that have been read.

        The archive depends only on names, contents, targets of links and the right to execute.
        """
        archive, digest, compressor = api.Archive(), hashlib.sha256(), zlib.compressobj(_COMPRESSION, wbits=_GZIP)

        def store(compressed: bytes) -> None:
            into.write(compressed)
            digest.update(compressed)
            archive.bytes += len(compressed)

        for entry in self._entries:
            for framing, content in self._file(entry) if entry.kind == tarfile.REGTYPE else [(_header(entry, 0o755), b"")]:
                store(compressor.compress(framing + content))
                if content:
                    archive.unpacked_bytes += len(content)
                    progress(archive.unpacked_bytes)
        store(compressor.compress(bytes(2 * tarfile.BLOCKSIZE)) + compressor.flush())
        into.flush()
        archive.hash = digest.digest()
        return archive

    def _file(self, entry: _Entry) -> Iterator[tuple[bytes, bytes]]:
        """Yield a file in pieces: bytes of tar, and bytes of its content after them."""
        with _reading(entry.name), open(self._path(entry.name), "rb", opener=_open_plain) as file:
            before = os.fstat(file.fileno())
            if not stat.S_ISREG(before.st_mode) or before.st_size != entry.size:
                raise _changed(entry.name)
            framing = _header(entry, 0o755 if before.st_mode & stat.S_IXUSR else 0o644)
            for offset in range(0, max(entry.size, 1), _PIECE):
                wanted = min(entry.size - offset, _PIECE)
                if len(piece := file.read(wanted)) < wanted:
                    raise _changed(entry.name)
                if entry.size <= _PIECE and _has_credential(piece):
                    return self._note(f"{entry.name!r} is not uploaded: it contains a Muster secret or token")
                yield framing, piece
                framing = b""
            after = os.fstat(file.fileno())
            if (after.st_size, after.st_mtime_ns) != (entry.size, before.st_mtime_ns):
                raise _changed(entry.name)
        yield bytes(-entry.size % tarfile.BLOCKSIZE), b""


def _has_credential(content: bytes) -> bool:
    """A credential is ASCII, so without the NULs this also finds one in UTF-16."""
    return bool(CREDENTIAL.search(content.replace(b"\0", b"").decode("ascii", "replace")))


def _open_plain(path: str, flags: int) -> int:
    """The file may have become a link or a pipe since the scan."""
    return os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK)


def _header(entry: _Entry, mode: int) -> bytes:
    info = tarfile.TarInfo(entry.name)
    info.type, info.size, info.linkname, info.mode = entry.kind, entry.size, entry.target, mode
    return info.tobuf(tarfile.GNU_FORMAT, sys.getfilesystemencoding(), "surrogateescape")  # it keeps the bytes of any name


def _fits(path: str) -> bool:
    encoded = os.fsencode(path)
    return len(encoded) <= MAX_PATH and max(map(len, encoded.split(b"/"))) <= MAX_ELEMENT


def _stays_inside(name: str, target: str) -> bool:
    """Report whether a link first ascends within the tree, and then only descends.

    A later ".." would apply to the target of another link on the way, which may be the top.
    """
    above = name.count("/")
    for element in PurePath(target).parts:
        above = above - 1 if element == ".." else 0
        if above < 0:
            return False
    return _fits(target) and not os.path.isabs(target)


@contextlib.contextmanager
def _reading(name: str) -> Iterator[None]:
    try:
        yield
    except FileNotFoundError:
        raise _changed(name) from None
    except OSError as error:
        raise UploadError(f"cannot read {name!r}: {error.strerror}; make it readable, or list it in {MUSTER_IGNORE}") from None


def _changed(name: str) -> UploadError:
    return UploadError(f"{name!r} changed while the directory was read; try again, or list it in {MUSTER_IGNORE}")


def _size_text(size: int) -> str:
    power = min(max(size.bit_length() - 1, 0) // 10, 4)
    return f"{size / 1024**power:.1f}".removesuffix(".0") + " " + ("bytes", "KiB", "MiB", "GiB", "TiB")[power]
