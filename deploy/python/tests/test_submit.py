"""Submitting a program, waiting for it, and reading its output."""

import contextlib
import io
import os
import signal
import unittest
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

from fake import Server, directory
from harness import PATIENCE, eventually, leader, operator, token

import muster
from muster import _job, api


def shell(script: str, **options: Any) -> muster.Job:
    return operator.submit(["sh", "-c", script], **options)


def until(file: Path) -> str:
    return f"until [ -e {file} ]; do sleep 0.02; done"


@contextlib.contextmanager
def inside(path: str) -> Iterator[None]:
    """Change the directory as a shell does."""
    before = os.getcwd()
    os.chdir(path)
    try:
        with mock.patch.dict(os.environ, PWD=path):
            yield
    finally:
        os.chdir(before)


class Submit(unittest.TestCase):
    def test_directory_and_environment(self) -> None:
        here = directory(self)
        with inside(here), mock.patch.dict(os.environ, ODD=os.fsdecode(b"caf\xe9"), SSH_TEST="stays", OWN="old"):
            job = shell('echo "$(pwd) $MUSTER_SUBMIT_DIR $ODD ${SSH_TEST-behind} $OWN"', env={"OWN": "new"})
        self.assertRegex(job.name, r"^sh-\d+$")
        self.assertEqual(0, job.wait(PATIENCE))
        self.assertEqual([muster.LogLine(0, f"{here} {here} ".encode() + b"caf\xe9 behind new\n")], list(job.logs()))

    def test_same_request_as_the_command(self) -> None:
        server, top = Server(self), directory(self)
        client = server.client()
        os.mkdir(top + "/real")
        os.symlink("real", top + "/link")
        variables = {"A": "1,2", "ODD": os.fsdecode(b"\xff"), os.fsdecode(b"N\xe9"): "", "SLURM_JOB_ID": "7", "TERM": "x", "TERMS": "y"}
        cases: list[tuple[list[str], list[str], dict[str, Any]]] = [
            (["python3", "-u", "exp/train.v2.py", "b.sh"], [], {}),
            (["/usr/bin/python3", "-m", "pkg.eval"], ["--export", "NONE"], {"export": []}),
            (["./3d größe/"], ["--export", "A,TERM,B=2"], {"export": "A,TERM,B=2"}),
            (["sh", "-c", "cat a.py"], ["--export", "all,TERM", "--env", "A=3"], {"export": ["all", "TERM"], "env": {"A": "3"}}),
            (["123"], ["--cwd", "../x", "--env", "MUSTER_SUBMIT_DIR=/y"], {"cwd": "../x", "env": {"MUSTER_SUBMIT_DIR": "/y"}}),
            (["x" * 99], ["--secret-env", "A"], {"secret_env": ["A"]}),
        ]
        with inside(top + "/link"), mock.patch.dict(os.environ, variables):
            for command, flags, keywords in cases:
                with self.subTest(command=command):
                    client.submit(command, **keywords)
                    self.assertEqual(server.upserts.pop(), server.command("submit", *flags, "--", *command))

    def test_bad_input(self) -> None:
        server = Server(self)
        client = server.client()
        for message, keywords in {
            "name is empty": {"export": ""},
            "NONE must be the only item": {"export": "NONE,PATH"},
            "has no 'NOT_SET'": {"export": "NOT_SET"},
            "your credential": {"export": ["MUSTER_TOKEN=x"]},
            "NUL byte": {"export": ["A=\0"]},
            r"largest variables are 'HUGE' \(3000000 bytes\)": {"export": ["A=1", "HUGE=" + "x" * 3_000_000]},
            "upload: it is empty": {"upload": ""},
            "needs a name": {"replace": True},
            "cannot be combined with a program": {"open": True},
        }.items():
            self.assertRaisesRegex(ValueError, message, client.submit, ["true"], **keywords)
        self.assertRaisesRegex(ValueError, "no program", client.submit, [])
        self.assertRaises(TypeError, client.submit, "python3 train.py")
        os.mkdir(odd := directory(self) + os.fsdecode(b"/\xff"))
        with inside(odd):
            self.assertRaisesRegex(ValueError, "working directory.*not UTF-8", client.submit, ["true"])
            os.rmdir(odd)
            self.assertRaisesRegex(muster.ConfigError, "working directory", client.submit, ["true"])
        self.assertEqual([], server.upserts)

    def test_open_cluster_gets_no_environment(self) -> None:
        server = Server(self, Status=lambda *_: api.StatusResponse(nodes=[api.NodeStatus()]))
        with self.assertWarnsRegex(RuntimeWarning, "environment is not exported"):
            server.client().submit(["true"])
        self.assertRaisesRegex(muster.Refused, "open cluster", server.client().submit, ["true"], export="PATH")
        self.assertEqual([False], [request.spec.HasField("environment") for request in server.upserts])

    def test_exit_codes(self) -> None:
        jobs = {17: shell("exit 17"), 128 + signal.SIGKILL: shell("kill -9 $$"), 124: shell("exec sleep 100", time=1)}
        stopped = shell("exec sleep 100", on={"no": "host"})
        self.assertIsNone(stopped.exit_code())
        self.assertRaisesRegex(muster.Timeout, "goes on: it is pending", stopped.wait, 0.05)
        self.assertRaisesRegex(muster.Timeout, "goes on", stopped.wait, "50ms", output=io.StringIO())
        stopped.stop()
        for code, job in {**jobs, 1: stopped}.items():
            self.assertEqual((code, code), (job.wait(PATIENCE), job.exit_code()))
        lost = api.WorldView(condition=api.Condition(status=api.STATUS_FAILED), first_cause=api.Cause(fault=api.Cause.FAULT_HOST))
        self.assertEqual(93, _job.exit_code(lost))

    def test_job_keeps_to_its_generation(self) -> None:
        first = shell("echo first; exit 3", name="twice")
        operator.wait("twice", "ended", timeout=PATIENCE)
        second = shell("echo second; exec sleep 100", name="twice", replace=True)
        first.stop()
        self.assertEqual((3, ["first"]), (first.wait(PATIENCE), list(map(str, first.logs()))))
        self.assertEqual("second", str(next(second.logs(follow=True))))
        self.assertIsNone(second.exit_code())
        second.stop()

    def test_user_with_a_mail_address(self) -> None:
        with muster.Client(token=token("bo+ml@example.org", "user")) as user:
            job = user.submit(["true"], upload=directory(self), on={"no": "host"})
            self.assertEqual(["bo+ml@example.org"], [world.owner for world in user.queue(job.name)])
            job.stop()
            self.assertEqual(1, job.wait(PATIENCE))

    def test_wait_prints(self) -> None:
        with contextlib.redirect_stdout(io.StringIO()) as out, contextlib.redirect_stderr(io.StringIO()) as errors:
            job = shell('printf "rank $RANK"', procs=2, wait=True)
        self.assertEqual((0, ["[0] rank 0", "[1] rank 1"]), (job.exit_code(), sorted(out.getvalue().splitlines())))
        self.assertIn(f"job {job.name} is submitted", errors.getvalue())

        terminal = io.StringIO()
        terminal.isatty = lambda: True
        shell(r"printf '\033[31mred\033]0;title\007\n'").wait(PATIENCE, output=terminal)
        self.assertEqual("\033[31mred\ufffd]0;title\ufffd\n", terminal.getvalue())

    def test_interrupt_leaves_the_job_running(self) -> None:
        class Interrupting(io.StringIO):
            def write(self, _: str) -> int:
                raise KeyboardInterrupt

        with contextlib.redirect_stdout(Interrupting()), contextlib.redirect_stderr(io.StringIO()) as errors:
            self.assertRaises(KeyboardInterrupt, shell, "echo up; exec sleep 100", name="interrupted", wait=True)
        self.assertIn("muster cancel interrupted", errors.getvalue())
        operator.wait("interrupted", "live", timeout=PATIENCE)
        operator.stop("interrupted")


class Logs(unittest.TestCase):
    def test_selection(self) -> None:
        job = shell('echo "$RANK a$MUSTER_ATTEMPT"; echo "$RANK b"; [ $MUSTER_ATTEMPT$RANK != 10 ]', procs=2, restart="all", backoff=0)
        self.assertEqual(0, job.wait(PATIENCE))
        self.assertEqual(["0 a2", "0 b", "1 a2", "1 b"], list(map(str, operator.logs(job.name))))
        self.assertEqual(["0 a1", "0 b"], list(map(str, operator.logs(job.name, 0, attempt=1))))
        self.assertEqual([muster.LogLine(1, b"1 b\n")], list(operator.logs(job.name, 1, lines=1)))
        self.assertRaises(muster.NotFound, operator.logs, "no-such-world")

    def test_stats(self) -> None:
        job = shell("exec sleep 600", procs=2)
        self.addCleanup(job.wait, PATIENCE)
        self.addCleanup(job.stop)
        eventually(lambda: job.stats().ranks == 2)
        for stats in job.stats(1, last="1h", points=1), operator.stats(job.name, 1, last="1h", points=1):
            self.assertEqual(api.Curve.KIND_MEMORY, stats.curves[-1].kind)
            self.assertEqual([(1, 1)], [(line.rank, len(line.values)) for line in stats.curves[-1].lines])
        self.assertRaises(muster.NotFound, operator.stats, "no-such-world")

    def test_follow_survives_the_leader(self) -> None:
        go = Path(directory(self), "go")
        job = shell(rf"printf 'one\n\303'; {until(go)}; printf '\251\nlast'")
        eventually(lambda: len(list(job.logs(on_note=lambda _: None))) == 2)
        lines = job.logs(follow=True, on_note=lambda _: None)
        self.assertEqual("one\n", next(lines).text)
        with leader("kill"):
            go.touch()
            self.assertEqual(["é\n", "last"], [line.text for line in lines])
            self.assertEqual(0, job.wait(PATIENCE))

    def pages(self, *chunks: tuple[int, bytes]) -> muster.Client:
        """Return the client of a server that has one chunk on each page."""

        def logs(request: api.LogsRequest, _: Any) -> api.LogsResponse:
            i = int(request.cursor or 0)
            page = api.LogsResponse(cursor=b"%d" % (i + 1), more=i + 1 < len(chunks), ended=i + 1 == len(chunks), notes=["a note"])
            page.chunks.add(rank=chunks[i][0], data=chunks[i][1])
            return page

        return Server(self, Logs=logs).client()

    def test_chunks_and_notes(self) -> None:
        notes: list[str] = []
        client = self.pages((0, b"\xe2\x82"), (1, b"\xff\r"), (0, b"\xac 1%\r2%"), (1, b"\n"))
        lines = client.logs("w", follow=True, on_note=notes.append)
        self.assertEqual([(0, "€ 1%\r"), (1, "\ufffd\r\n"), (0, "2%")], [(line.rank, line.text) for line in lines])
        self.assertEqual(["a note"], notes)
        with self.assertWarnsRegex(RuntimeWarning, "a note"):
            self.assertEqual(["a", "b"], list(map(str, self.pages((0, b"a"), (1, b"b\n")).logs("w"))))

    def test_endless_line(self) -> None:
        data = "€".encode() * 100_000
        client = self.pages(*((0, data[i : i + 20_000]) for i in range(0, len(data), 20_000)))
        parts = [line.text for line in client.logs("w", on_note=lambda _: None)]
        self.assertEqual("€" * 100_000, "".join(parts))
        self.assertLess(max(map(len, parts)), 30_000)
