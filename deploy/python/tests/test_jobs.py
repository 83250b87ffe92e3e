"""Jobs of several worlds: roles, arrays and dependencies."""

import io
import json
import os
import sys
import time
import unittest
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any
from unittest import mock

from fake import Server, directory
from harness import PATIENCE, operator

import muster
from muster import api

JOB = {
    "x-anchors": {},
    "name": "rl",
    "time": "12h",
    "restart": "all",
    "max-restarts": 5,
    "backoff": "2s-1m",
    "procs": 2,
    "env": {"LR": 0.1, "SEED": "1"},
    "label": ["team=vision"],
    "after-any": ["b", "a"],
    "export": {"RATE": 0.1},
    "primary": ["trainer"],
    "roles": {
        "prepare": {"command": "cd data && ./prepare", "restart": "never", "time": None},
        "trainer": {"command": ["python3", "train.py", 3], "shape": "2,2", "after": ["prepare"], "on-failure": "restart-job"},
        "plain": {"command": " ./solver  in.dat --lr=1\n"},
        "whole": {"command": "a", "restart": "never", "on-failure": "restart-job", "give-up-on": [64]},
        "quoted": {"command": """# it's one\nA="b c" ./a 'd&e' $(f) 2>&1 \\\n g # h; i\n"""},
        "two": {"command": "a # it's\nb # isn't"},
        "rollout": {
            "command": "python3 rollout.py ${trainer.address}",
            "replicas": 8,
            "min-replicas": 4,
            "env": ["SEED=2"],
            "after": {"trainer": "live"},
        },
    },
}


class Requests(unittest.TestCase):
    def setUp(self) -> None:
        def submit(request: api.SubmitJobRequest, _: Any) -> api.SubmitJobResponse:
            request.ClearField("meta")
            self.server.upserts.append(request)
            return api.SubmitJobResponse(job=request.spec.job, generation=1, changed=True)

        self.server = Server(self, SubmitJob=submit)
        self.client = self.server.client()

    def test_same_request_as_a_file(self) -> None:
        file = Path("job.json")
        self.addCleanup(file.unlink)
        file.write_text(json.dumps(JOB))
        self.client.submit_job(JOB, priority=3)
        self.assertEqual(self.server.upserts.pop(), self.server.command("submit", "-f", str(file), "--priority", "3"))

    def test_role_that_can_never_start(self) -> None:
        roles = {"plot": {"after": {"score": "live"}}, "score": {"after": "train"}, "watch": {"after": {"train": "live"}}, "train": {}}
        with self.assertWarnsRegex(RuntimeWarning, "can never start") as caught:
            self.client.submit_job(command="a", primary="train", roles=roles)
        self.assertEqual(["plot", "score"], [str(warning.message).split()[1] for warning in caught.warnings])
        self.assertEqual(__file__, caught.filename)

    def test_same_request_as_the_flags(self) -> None:
        cases: list[tuple[list[str], dict[str, Any]]] = [
            (["--array", "0-99%8"], {"array": range(100), "at_once": 8}),
            (["--array", "9,1-7:2,20,21%2", "--gpus", "1"], {"array": "9,1-7:2,20,21%2", "gpus": 1}),
            (["--after", "b,a", "--after-any", "c"], {"after": ["b", "a"], "after_any": "c"}),
            (["--name", "a-%j", "--log-file", "~/%x.out"], {"name": "a-%j", "log_file": Path("~/%x.out")}),
            (["--name", "a%j", "--time", "1h", "--requeue-at-limit", "2"], {"name": "a%j", "time": "1h", "requeue_at_limit": 2}),
            (["--name", "a-%j-b", "--array", "0-9", "--max-failed", "2"], {"name": "a-%j-b", "array": range(10), "max_failed": 2}),
            (["--private"], {"private": True}),
            (["--array", "0-9", "--private"], {"array": range(10), "private": True}),
            (["--array", "0-9", "--log-file", "%a.out"], {"array": range(10), "log_file": "%a.out"}),
            (["--error-file", "%x.err"], {"error_file": "%x.err"}),
            (["--after-failure", "b", "--after-namesakes"], {"after_failure": "b", "after_namesakes": True}),
        ]
        self.compare(cases)

    def test_same_hold_and_begin_time_as_the_flags(self) -> None:
        begin = datetime.now().replace(microsecond=0) + timedelta(hours=2)
        cases: list[tuple[list[str], dict[str, Any]]] = [
            (["--hold", "--begin", begin.isoformat()], {"hold": True, "begin": begin}),
            (["--array", "0-9", "--hold", "--begin", f"{begin:%H:%M}"], {"array": range(10), "hold": "yes", "begin": f"{begin:%H:%M}"}),
            (["--begin", f"{begin:%F %T} UTC"], {"begin": f"{begin:%F %T} UTC"}),
            *((["--begin", text], {"begin": text}) for text in ("tomorrow", "tomorrow 08:00", "tomorrowT12:30AM", "6:00PM", "noon")),
            (["--begin", "now"], {"begin": "now", "hold": False}),
            (["--after-start", "b"], {"after_start": "b"}),
        ]
        self.compare(cases)
        for delay in "now+2hours", "now+7200", "2h", "in 120 min", timedelta(hours=2):
            earliest = time.time() + 7200
            self.client.submit(["true"], export="NONE", begin=delay)
            self.assertTrue(earliest - 1 <= self.server.upserts.pop().deferral.begin_unix_ms / 1000 <= time.time() + 7201, delay)
        for wrong in "soon", "", "2027-02-30", "13:00PM", "tomorrow 8", "now+500000weeks", True:
            with self.assertRaisesRegex(ValueError, "cannot use begin: .* is neither a time nor a delay"):
                self.client.submit(["true"], export="NONE", begin=wrong)
        for number in 1080, "1080", time.time(), -5:
            with self.assertRaisesRegex(ValueError, "cannot use begin: .* has no unit; in YAML"):
                self.client.submit_job({"command": ["true"], "export": "NONE", "begin": number})
        for distant in datetime.max, datetime.max.date(), timedelta.max, "9999-12-31T23:59-10:00", "90000d":
            with self.assertRaisesRegex(ValueError, "cannot use begin: .* before the year 2255"):
                self.client.submit(["true"], export="NONE", begin=distant)

    def compare(self, cases: list[tuple[list[str], dict[str, Any]]]) -> None:
        for flags, keywords in cases:
            with self.subTest(flags=flags):
                self.client.submit(["python3", "trial.py"], export="PATH", **keywords)
                sent = self.server.upserts.pop()
                typed = self.server.command("submit", "--export", "PATH", *flags, "--", "python3", "trial.py")
                self.assertEqual(sent, typed)

    def test_same_stored_script_as_a_file(self) -> None:
        here = Path(directory(self))
        (here / "train.py").write_text("print(1)")
        (here / "other.sh").write_text("echo 2")
        roles = {
            "a": {"on-failure": "restart-job"},
            "b": {"restart": "never"},
            "c": {"command": ["sh", "other.sh"], "store-script": False, "on-failure": "stop"},
        }
        job = {"name": "s", "cwd": str(here), "command": ["python3", "-u", "train.py"], "store-script": True, "requeue": True}
        (here / "job.json").write_text(json.dumps({**job, "roles": roles}))
        self.client.submit_job(job, roles=roles, export="NONE")
        sent = self.server.upserts.pop()
        self.assertEqual(sent, self.server.command("submit", "-f", str(here / "job.json"), "--export", "NONE"))
        self.assertEqual(b"print(1)", sent.spec.environment.script)
        self.assertEqual([True, False, True], [role.world.requeue for role in sent.spec.roles])
        with self.assertRaisesRegex(ValueError, "only one script"):
            self.client.submit_job(job, roles={"a": {}, "b": {"command": ["sh", "other.sh"]}})
        self.server.answers["Status"] = lambda *_: api.StatusResponse()
        with self.assertRaisesRegex(muster.Refused, "store_script: an open cluster"):
            self.client.submit_job(job)

    def test_requeue(self) -> None:
        sent = []

        def restart(request: api.RestartRequest, _: Any) -> api.RestartResponse:
            sent.append((request.world, request.all, request.requeue))
            return api.RestartResponse()

        self.server.answers["Restart"] = restart
        self.client.submit(["a"], name="other", requeue=True).requeue()
        with mock.patch.dict(os.environ, MUSTER_WORLD="own", MUSTER_SERVERS=self.server.address, MUSTER_INSECURE="1", MUSTER_TOKEN=""):
            muster.requeue()
        self.assertEqual([("other", True, True), ("own", True, True)], sent)

    def test_bad_input(self) -> None:
        for message, keys in {
            "not a list of indexes": {"array": 100},
            "1 to 1000000 tasks": {"array": range(10**12)},
            "'9-1' is not a range": {"array": "9-1"},
            "out of range": {"array": [-1]},
            "needs an array": {"at_once": 2},
            "role 'a': .* did you mean 'procs'": {"roles": {"a": {"prcs": 2}}},
            "role 'a': .* move it to the top": {"roles": {"a": {"primary": "a"}}},
            "'up' is not a state": {"roles": {"a": {"after": {"b": "up"}}}},
            "max_failed: it needs an array": {"max-failed": 2},
            "requeue_at_limit: -1 is not a count": {"requeue-at-limit": -1},
            "log_file: it is empty": {"log-file": ""},
            "error_file: it is empty": {"error-file": ""},
            "does not name a readable local script": {"store-script": True},
            "one %j": {"name": "a%j%j"},
            "each job gets a new name": {"name": "a-%j", "replace": True},
            "given twice": {"min-replicas": 1, "min_replicas": 1},
            "False as text": {"env": {"DEBUG": False}},
            "there is no program": {"command": " "},
        }.items():
            with self.subTest(message), self.assertRaisesRegex((TypeError, ValueError), message):
                self.client.submit_job({"command": "true", **keys})
        self.assertEqual([], self.server.upserts)
        with mock.patch.dict(os.environ, MUSTER_JOB=""), self.assertRaisesRegex(muster.ConfigError, "not part of a job"):
            muster.address("trainer")


class Jobs(unittest.TestCase):
    def test_roles_find_each_other(self) -> None:
        find = [sys.executable, "-c", "import muster; print(muster.address('head', port=True))"]
        job = operator.submit_job(
            roles={
                "head": {"command": "echo $MASTER_ADDR:$MASTER_PORT; exec sleep 600"},
                "driver": {"command": find, "after": {"head": "live"}},
            },
            primary="driver",
        )
        lines = {line.world.removeprefix(job.name): str(line) for line in job.logs(follow=True)}
        self.assertEqual(0, job.wait(PATIENCE))
        self.assertRegex(lines["-head-0"], r".:\d+$")
        self.assertEqual(lines["-head-0"], lines["-driver-0"])
        with self.assertRaises(muster.Refused):
            job.address("head")

    def test_array_and_retry(self) -> None:
        fixed = Path(directory(self), "fixed")
        job = operator.submit(["sh", "-c", f"echo task; test -e {fixed} || exit $MUSTER_ARRAY_INDEX"], array=[0, 7], at_once=1)
        output = io.StringIO()
        self.assertEqual(7, job.wait(PATIENCE, output=output))
        self.assertEqual("[0/0] task\n[7/0] task\n", output.getvalue())
        self.assertEqual([(7, 7)], [(task.index, task.code) for task in job.tasks(failed=True)])
        fixed.touch()
        self.assertEqual(1, operator.job(job.name).retry().affected)
        self.assertEqual(0, job.wait(PATIENCE))
        self.assertEqual([job.name + "-0", job.name + "-7"], [line.world for line in job.logs()])
        self.assertIn(job.name, [view.job for view in operator.jobs(ended=True)])
        job.delete()
        with self.assertRaises(muster.NotFound):
            operator.job(job.name)

    def test_scale_and_stop(self) -> None:
        job = operator.submit_job(command=["sleep", 600], on={"rack": "none"})
        later = operator.submit(["true"], after=job)
        job.scale(2)
        self.assertEqual(2, job.view().roles[0].replicas)
        with self.assertRaises(muster.Timeout):
            job.address("main", timeout=0.01)
        with self.assertRaisesRegex(muster.Timeout, "goes on: it is pending"):
            later.wait(0.01)
        job.stop(reason="enough")
        self.assertEqual((1, 1), (job.wait(PATIENCE), later.wait(PATIENCE)))
        self.assertEqual(api.STATUS_FAILED, later.view().condition.status)
