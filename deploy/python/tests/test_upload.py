"""The frozen copy of a directory."""

import hashlib
import importlib.util
import io
import os
import random
import sys
import tarfile
import tracemalloc
import unittest
import warnings
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any
from unittest import mock

import grpc
from fake import Server, directory, refuse
from harness import PATIENCE, cli, operator

import muster
from muster import _archive, _upload, api

# It prints each entry of its directory, with its mode and its content or target.
LISTER = """
import hashlib, os, pathlib
for p in sorted(pathlib.Path().rglob("*")):
    print(ascii(str(p)), oct(p.lstat().st_mode), os.readlink(p) if p.is_symlink() else p.is_dir() or hashlib.md5(p.read_bytes()).digest())
"""
LIST = [sys.executable, "-I", "-c", LISTER]
TOKEN = "mt1-" + "a" * 78


def tree(test: unittest.TestCase, files: Mapping[str, str | bytes]) -> Path:
    top = Path(directory(test))
    for name, content in files.items():
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_bytes(os.fsencode(content))
    return top


class Arrival(unittest.TestCase):
    def compare(self, top: Path) -> list[str]:
        """Upload with the command and with Python, and return the names that arrive from both."""
        job = operator.submit(LIST, upload=top)
        by_command = cli("submit", "--wait", "--upload", str(top), "--", *LIST).splitlines()
        self.assertEqual(0, job.wait(PATIENCE))
        self.assertEqual(by_command, list(map(str, job.logs())))
        return [line.split("'")[1] for line in by_command]

    def test_same_files_as_the_command(self) -> None:
        files = {"run": "#!/bin/sh", "empty": "", "large": random.Random(1).randbytes(200_000), "a/" + "long" * 50: "x", "a.b": ""}
        odd = {os.fsdecode(b"caf\xe9"): "x", "größe\n": "x"}
        behind = {".git/HEAD": "", "n1.muster/x": "", "a/__pycache__/x": "", "key": f"T={TOKEN}", "key16": TOKEN.encode("utf-16")}
        top = tree(self, {**files, **odd, **behind})
        (top / "run").chmod(0o700)
        (top / "hollow").mkdir()
        os.mkfifo(top / "pipe")
        for link, target in {"a/up": "../run", "a/absolute": top / "run", "dangling": "none", "b": "a", "detour": "a/../run"}.items():
            (top / link).symlink_to(target)
        with warnings.catch_warnings(record=True) as notes:
            warnings.simplefilter("always")
            self.assertEqual(len(files) + len(odd) + 2 + 5, len(self.compare(top)))
        left = [str(note.message).split("'")[1] for note in notes if "is not uploaded" in str(note.message)]
        self.assertEqual(["pipe", "key", "key16"], left)

    @unittest.skipUnless(importlib.util.find_spec("pathspec"), "needs pathspec")
    def test_same_patterns_as_the_command(self) -> None:
        patterns = {
            ".gitignore": "*.log\n/job/top\nbuild/\n",
            "job/.gitignore": "\ufeff# comment\r\n!src/\r\n!keep.log\r\ndata/*\r\n!data/small\r\nout/**\r\n!out/kept\r\nx/**/y\r\n"
            "\\#hash\r\nspace\\ \r\ntail  \r\nv[^a]\r\nn[[:digit:]]\r\ncaf\udce9\r\n[z-a]\r\nbroken\\\r\n!\r\n/\r\n",
            "job/.musterignore": "!wanted.log\nbig\n!src/__pycache__/\n".encode("utf-16"),
            "job/src/.gitignore": "/local\nwanted.log\n",
        }
        stay = [
            "a.log", "top", "build/x", "src/a.log", "src/local", "data/large", "out/x", "x/y", "x/1/2/y", "#hash", "space ", "tail", "vb",
            "n1", "caf\udce9", "big/keep.log", "sub/big", "line\nbreak/a.log", "__pycache__/a",
        ]  # fmt: skip
        travel = [
            "keep.log", "src/build", "src/top", "src/wanted.log", "src/deep/local", "src/__pycache__/a", "data/small/a", "out/kept", "va",
            "nx", "space", "sub/a.log", "local",
        ]  # fmt: skip
        top = tree(self, {".git/HEAD": "", "job/sub/.git": "", **patterns, **{"job/" + name: "" for name in stay + travel}})
        arrived = set(self.compare(top / "job"))
        self.assertEqual((set(), set()), (arrived & {ascii(name)[1:-1] for name in stay}, set(travel) - arrived))
        (top / "job/build/a.log").touch()
        self.assertEqual(["a.log", "x"], self.compare(top / "job/build"))  # an ignored directory inherits nothing

    def test_frozen_and_sent_once(self) -> None:
        top, steps = tree(self, {"job.sh": "echo frozen $MUSTER_SUBMIT_DIR"}), []
        for expected in {"pack", "send"}, {"pack"}:
            os.utime(top / "job.sh", (len(steps), len(steps)))
            steps.clear()
            job = operator.submit(["sh", "job.sh"], upload=top, on_progress=lambda *step: steps.append(step))
            self.assertEqual(expected, {step for step, done, total in steps if done == total})
        (top / "job.sh").write_text("echo edited")
        self.assertEqual([f"frozen {os.getcwd()}"], list(map(str, job.logs(follow=True))))


class Faults(unittest.TestCase):
    def setUp(self) -> None:
        self.received: list[bytes] = []

    def server(self, upload: Any = None, limit: int = 1 << 30) -> Server:
        return Server(self, FindArchive=lambda *_: api.FindArchiveResponse(max_unpacked_bytes=limit), UploadArchive=upload or self.store)

    def store(self, messages: Iterator[api.UploadArchiveRequest], _: Any) -> api.UploadArchiveResponse:
        archive, content = next(messages).archive, b"".join(message.data for message in messages)
        self.assertEqual((archive.hash, archive.bytes), (hashlib.sha256(content).digest(), len(content)))
        self.received.append(content)
        return api.UploadArchiveResponse()

    def refused(self, message: str, top: Path, limit: int = 1 << 30, **keywords: Any) -> None:
        server = self.server(limit=limit)
        self.assertRaisesRegex(muster.UploadError, message, server.client().submit, ["true"], upload=top, **keywords)
        self.assertEqual(([], []), (self.received, server.upserts))

    def test_too_large(self) -> None:
        top = tree(self, {"small": "xx", "data/weights": ""})
        os.truncate(top / "data/weights", 3 << 30)
        with mock.patch.object(_archive, "_open_plain", side_effect=AssertionError):
            self.refused(r"3 GiB, but the cluster accepts at most 1.5 KiB; .*'data/' \(3 GiB\), 'data/weights' .*musterignore", top, 1536)
        with mock.patch.object(_archive, "MAX_ENTRIES", 2):
            self.refused("more than 2 entries.*'data/'", top)
        self.refused("more than 1023 bytes", tree(self, {"/".join(["d" * 200] * 6): ""}))

    def test_no_directory(self) -> None:
        top = tree(self, {"file": ""})
        self.refused("No such file", top / "missing")
        self.refused("not a directory", top / "file")
        with mock.patch("tempfile.tempdir", str(top / "missing")):
            self.refused("TMPDIR", top)

    def test_links_that_lead_outside(self) -> None:
        for target in "../../outside", "../self/..", "../../missing", None:
            top = tree(self, {"outside": "", "job/env/pyvenv.cfg": ""})
            (top / "job/self").symlink_to(".")
            (top / "job/env/link").symlink_to(target or top / "outside")
            self.refused("'env/link' leads outside.*virtual environment", top / "job")

    def test_file_changes(self) -> None:
        def rewrite(path: Path) -> None:
            path.write_bytes(b"y" * 200_000)
            os.utime(path, (1, 1))

        def to_pipe(path: Path) -> None:
            path.unlink(missing_ok=True)
            os.mkfifo(path)

        for name, change in [
            ("a", rewrite),
            ("a", lambda path: os.truncate(path, 10)),
            ("a", lambda path: os.truncate(path, 300_000)),
            ("b", lambda path: path.unlink(missing_ok=True)),
            ("b", to_pipe),
        ]:
            top = tree(self, {"a": "x" * 200_000, "b": ""})
            self.refused(f"'{name}' changed", top, on_progress=lambda *_, change=change, path=top / name: change(path))

    def test_without_pathspec(self) -> None:
        with mock.patch.dict(sys.modules, pathspec=None):
            self.refused("needs pathspec.*python3-pathspec", tree(self, {".gitignore": "*.log"}))
            self.server().client().submit(["true"], upload=tree(self, {"a": "x"}))
        self.assertEqual(["a"], tarfile.open(fileobj=io.BytesIO(self.received[0])).getnames())

    def test_next_server(self) -> None:
        def cut_off(messages: Iterator[Any], context: Any) -> None:
            next(messages), next(messages)
            context.abort(grpc.StatusCode.UNAVAILABLE, "cut off")

        def hangs(_: Any, context: Any) -> Any:
            while context.is_active():
                operator._transport.closed.wait(0.01)
            return api.UploadArchiveResponse()

        full = self.server(lambda _, context: refuse(context, grpc.StatusCode.RESOURCE_EXHAUSTED, api.REASON_DISK))
        top = tree(self, {"a": random.Random(1).randbytes(300_000)})
        self.server(cut_off).client(full, self.server()).submit(["true"], upload=top)
        self.assertEqual(1, len(self.received))
        with mock.patch.multiple(_upload, _STALL=0.2, _REPLICATION=0.2):
            client = self.server(hangs).client()
            with self.assertRaisesRegex(muster.Unavailable, "stopped responding"):
                _upload._Transfer(client._transport, api.Archive(bytes=1), io.BytesIO(b"x"), lambda _: None).run(0)

        self.assertRaisesRegex(muster.Error, "REASON_DISK", full.client(timeout=600).submit, ["true"], upload=top)
        denies = self.server(lambda _, context: refuse(context, grpc.StatusCode.PERMISSION_DENIED, api.REASON_NOT_ALLOWED))
        self.assertRaises(muster.Denied, denies.client(self.server()).submit, ["true"], upload=top)
        self.assertEqual(1, len(self.received))

    def test_error_of_the_callback(self) -> None:
        def progress(step: str, *_: int) -> None:
            if step == "send":
                raise BrokenPipeError

        server = self.server()
        self.assertRaises(BrokenPipeError, server.client().submit, ["true"], upload=tree(self, {"a": "x"}), on_progress=progress)
        self.assertEqual([], server.upserts)

    def test_bounded_memory(self) -> None:
        def discard(messages: Iterator[api.UploadArchiveRequest], _: Any) -> api.UploadArchiveResponse:
            self.assertGreater(sum(len(message.data) for message in messages), 8 << 20)
            return api.UploadArchiveResponse()

        client, top = self.server(discard).client(), tree(self, {"a": random.Random(1).randbytes(8 << 20)})
        tracemalloc.start()
        self.addCleanup(tracemalloc.stop)
        client.submit(["true"], upload=top)
        self.assertLess(tracemalloc.get_traced_memory()[1], 3 << 20)
