"""The keywords of create_world and submit, compared with the flags of the command."""

import math
import os
import re
import shlex
import signal
import unittest
from datetime import timedelta
from typing import Any
from unittest import mock

from fake import Server
from harness import cli, operator

import muster
from muster import api

IMAGE = "127.0.0.1:1/lab/train@sha256:" + "1" * 64  # a digest needs no registry
# Flags, and keywords that mean the same. Only a fake server gets the URL.
PROGRAMS: dict[str, dict[str, Any]] = {
    "--procs 1": {},
    "--procs 1 --restart rank": dict(restart="rank"),
    "--procs 1 --restart all --standby": dict(restart="all", standby=True),
    "--procs 1 --restart all --standby --backoff 1s-5m": dict(restart="all", standby=True, backoff="1s-5m"),
    "--procs 1 --private": dict(private=True),
    "--procs 1 --requeue": dict(requeue=True),
    "--procs 1 --requeue --max-restarts 3": dict(requeue=True, max_restarts=3),
    "--procs 1 --requeue --restart all": dict(requeue=True, restart="all"),
    "--procs 1 --whole-hosts --hosts b,a[08-10]x[1,3],b --avoid-hosts d,c": dict(
        whole_hosts=True, hosts="b,a[08-10]x[1,3],b", avoid_hosts=["d", "c"]
    ),
    f"--procs 1 --image {IMAGE} --mount /old:/in --mount /a=1/:/in/:ro --mount ../b:rw --mount ~/c:ro --mount /d:/d --writable": dict(
        image=IMAGE, mounts=["/old:/in", "/a=1/:/in/:ro", "../b:rw", "~/c:ro", "/d:/d"], writable=True
    ),
    "--procs 1 --mpi": dict(mpi=True),
    "--procs 1 --mpi=false": dict(mpi=False),
    "--procs 4 --procs-per-host 2 --distinct-hosts --preemptible --priority -3 --on no=host --needs gpus,fencing --same rack "
    "--label b=1 --label a=2 --replace --env B=1 --env A=x,y --secret-env KEY --cwd /srv --ready join --master-port 2000 "
    "--signal-to group --stop-signal USR2 --gpus 2 --cpus 500m --memory 64G --time 12h --warn USR1@5m --on-failure stop": dict(
        procs=4, procs_per_host=2, distinct_hosts=True, preemptible=True, priority=-3, on={"no": "host"}, needs=["gpus", "fencing"],
        same="rack", labels={"b": "1", "a": "2"}, replace=True, env={"B": "1", "A": "x,y"}, secret_env=["KEY"], cwd="/srv", ready="join",
        master_port=2000, signal_to="group", stop_signal=signal.SIGUSR2, gpus=2, cpus=0.5, memory=64 << 30, time=timedelta(hours=12),
        warn=(signal.SIGUSR1, 300), on_failure="stop",
    ),
    "--shape 2,3 --devices 1 --restart all --max-restarts 0 --restart-window 1d --backoff 500ms-1m --give-up-on 64,2 --replace-after 0s "
    "--finish-within 90s --hang-after 5m,start=20m --on-hang restart --grace 2m --on no=host": dict(
        shape=[2, 3], devices=1, restart="all", max_restarts=0, restart_window=86400, backoff=(0.5, 60), give_up_on=[64, 2],
        replace_after=0, finish_within=90, hang_after={"": 300, "start": "20m"}, on_hang="restart", grace="2m", on={"no": "host"},
    ),
    "--procs 2 --mpirun --jax --on no=host": dict(procs=2, mpirun=True, jax=True, on={"no": "host"}),
    "--procs 2 --watch-collectives --on no=host": dict(procs=2, watch_collectives=True, on={"no": "host"}),
    "--procs 1 --gpus 2 --no-torchrun --on no=host": dict(gpus=2, no_torchrun=True, on={"no": "host"}),
    "--procs 2:8 --procs-per-host 2 --restart all --grow-after 1m": dict(procs=(2, 8), procs_per_host=2, restart="all", grow_after=60),
    "--procs 1 --restart all --backoff 0s --give-up-on 3 --hang-after 30s --gpus 0 --max-processes 500": dict(
        restart="all", backoff=0, give_up_on=3, hang_after=30, gpus=0, max_processes=500
    ),
    "--procs 1 --notify http://127.0.0.1:1/unused": dict(notify="http://127.0.0.1:1/unused"),
}  # fmt: skip
WITHOUT_PROGRAM: dict[str, dict[str, Any]] = {
    "--open --address tcp:a:1 --lease 9s --report-interval 500ms --start-timeout 1h --eviction never --delivery-timeout 20s": dict(
        open=True, address="tcp:a:1", lease=9, report_interval=0.5, start_timeout=3600, eviction=math.inf, delivery_timeout=20
    ),
}
WITH_MAIL: dict[str, dict[str, Any]] = {
    "--mail-type fail,BEGIN --mail-user ann,bob@example.org": dict(mail_type="fail,BEGIN", mail_user=["ann", "bob@example.org"]),
    "--mail-type ALL": dict(mail_type=["ALL"]),
}
# Texts that a flag and its keyword both take.
TEXTS = [
    dict(shape="2x3", cpus="1500m", memory="1.5GB", time="1-12", stop_signal="sigint", needs="b,a,b", eviction="never"),
    dict(shape="4", restart="all", backoff="2 min", give_up_on="7,3-5", restart_window="unlimited", hang_after="auto, save = 1h30m"),
    dict(shape="4", restart="rank", backoff="1-00:10", time="none", lease="01:00:00", grace="1.5 Hours", replace_after="0"),
    dict(procs="4", procs_per_host="2", gpus="0", max_processes="500", priority="-3", restart="all", max_restarts="5", grace="0s"),
    dict(procs="1", devices="1", master_port="2000", jax="false", mpi="false", preemptible="true", replace="no"),
]


def keyword(flag: str) -> str:
    return flag + "s" if flag in ("label", "mount") else flag.replace("-", "_")


def flags_of(*command: str) -> set[str]:
    own = cli(*command, "--help").partition("\nGlobal")[0]
    return set(re.findall(r"(?m)^ {2}(?:-\w, | {4})--([\w-]+)", own)) - {"help"}


@mock.patch.dict(os.environ, KEY="a key")
class Settings(unittest.TestCase):
    def test_each_flag_has_a_keyword(self) -> None:
        flags = flags_of("world", "create")
        keywords = set(muster.WorldSettings.__annotations__)
        self.assertEqual(keywords - {"spec"}, set(map(keyword, flags)), "add the keyword to MoreSettings in _settings.py")
        compared = set(re.findall(r"--([\w-]+)", " ".join([*PROGRAMS, *WITHOUT_PROGRAM, *WITH_MAIL])))
        self.assertEqual(flags, compared, "add the flag to PROGRAMS")
        flags |= {"file", "array", "after", "after-any", "dry-run"}  # these describe jobs, or submit nothing
        # test_jobs.py compares these.
        flags |= {"log-file", "error-file", "store-script", "requeue-at-limit", "max-failed", "after-failure", "after-namesakes"}
        flags |= {"after-start", "hold", "begin"}
        self.assertEqual({"name", "upload", "export", "wait"}, flags_of("submit") - flags, "add the keyword to Client.submit")

    def test_same_request_as_the_command(self) -> None:
        server = Server(self)
        client = server.client()
        cases = [(shlex.split(flags), ["a", "b"], keywords) for flags, keywords in PROGRAMS.items()]
        cases += [(shlex.split(flags), [], keywords) for flags, keywords in WITHOUT_PROGRAM.items()]
        cases += [([f"--{name.replace('_', '-')}={value}" for name, value in texts.items()], ["a"], texts) for texts in TEXTS]
        for flags, command, keywords in cases:
            with self.subTest(flags=flags):
                client.create_world("w", command, **keywords)
                self.assertEqual(server.upserts.pop(), server.command("world", "create", "w", *flags, *["--"][: len(command)], *command))
                if command:
                    client.submit(command, name="w", **keywords)
                    self.assertEqual(server.upserts.pop(), server.command("submit", "--name", "w", *flags, "--", *command))

    def test_same_mail_as_the_command(self) -> None:
        server = Server(self)
        client = server.client()
        for flags, keywords in WITH_MAIL.items():
            client.create_world("w", ["a"], **keywords)
            self.assertEqual(server.upserts.pop(), server.command("world", "create", "w", "--procs", "1", *flags.split(), "--", "a"))

    def test_cluster_takes_them_for_the_same_world(self) -> None:
        for i, (flags, keywords) in enumerate(item for item in PROGRAMS.items() if "no=host" in item[0]):
            self.assertTrue(operator.create_world(f"same-{i}", ["true"], **keywords).changed)
            self.addCleanup(operator.stop, f"same-{i}")
            self.assertIn("exists already", cli("world", "create", f"same-{i}", *shlex.split(flags), "--", "true"))

    def test_spec_is_merged(self) -> None:
        server = Server(self)
        spec = api.WorldSpec(shape=api.Shape(dims=[5]), exec=api.Exec(program="a"), restart=api.RestartPolicy(max_restarts=9))
        server.client().create_world("w", procs=2, restart="all", backoff=2, hang_after=1, spec=spec)
        sent = server.upserts.pop().spec
        self.assertEqual(([5], "a", 9, 2 * 10**9), (sent.shape.dims, sent.exec.program, sent.restart.max_restarts, sent.restart.pause_ns))
        server.client().create_world("w", max_restarts=7)  # the first release ignores it without restart
        self.assertEqual(api.WorldSpec(world="w", shape=api.Shape(dims=[1])), server.upserts.pop().spec)

    def test_number_0_is_the_default_grace(self) -> None:
        server = Server(self)
        with self.assertWarnsRegex(RuntimeWarning, "give '0s' to kill at once"):
            server.client().create_world("w", ["a"], grace=0)
        self.assertFalse(server.upserts.pop().spec.HasField("timeouts"))

    def test_bad_input(self) -> None:
        server = Server(self)
        client = server.client()
        for name, values in {
            "shape": ["", "2,a", [], [0]],
            "ready": ["soon"],
            "restart": ["always"],
            "stop_signal": ["KILL", "NOPE", 0, 65],
            "backoff": ["5m-1s", "1s-2s-3s", "soon", (-1, 1), ()],
            "give_up_on": [0, [256], "5-3", "a"],
            "hang_after": [0, "", "start=", "save=auto", {}],
            "on_hang": ["report"],
            "lease": [0, -1, math.nan, math.inf, "3", "5M", "never"],
            "cpus": ["many"],
            "gpus": ["many", "1.5"],
            "jax": ["maybe"],
            "hosts": ["", [], "n[1-1000000000]", "n[1-40][1-40]", "n[1-1024],m", "n[3-1]", "n[1-"],
            "secret_env": [["NOT_SET=a value"]],
        }.items():
            for value in values:
                with self.subTest(name=name, value=value), self.assertRaisesRegex(ValueError, f"^cannot use {name}: (?!.*a value)"):
                    client.create_world("w", ["a"], **{"restart": "all", name: value})
        self.assertRaisesRegex(ValueError, "one of them", client.create_world, "w", procs=2, open=True)
        self.assertRaisesRegex(ValueError, "needs restart", client.create_world, "w", ["a"], backoff=1)
        self.assertRaisesRegex(ValueError, "needs restart", client.create_world, "w", ["a"], hang_after=1, on_hang="restart")
        self.assertRaisesRegex(ValueError, "needs restart", client.submit, ["a"], max_restarts=3)
        self.assertRaisesRegex(ValueError, "needs a program", client.create_world, "w", stop_signal="INT")
        self.assertRaisesRegex(ValueError, "needs a program", client.create_world, "w", finish_within=1)
        self.assertRaisesRegex(ValueError, "omit restart", client.submit, ["a"], requeue=True, restart="never")
        self.assertRaisesRegex(TypeError, "did you mean 'gpus'", client.submit, ["a"], gpu=1)
        self.assertEqual([], server.upserts)
