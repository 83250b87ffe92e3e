"""Single GPUs that are out, planned drains, and the limit of idleness."""

import os
import subprocess
import unittest

from fake import directory
from harness import PATIENCE, SERVERS, cli, eventually, operator

from muster import api


class GPUs(unittest.TestCase):
    def test_stop_idle_after(self) -> None:
        self.addCleanup(operator.delete_team, "idle")
        self.assertEqual(7200 * 10**9, operator.set_team("idle", stop_idle_after="2h").team.limits.stop_idle_after_ns)
        self.assertEqual(api.TeamLimits(), operator.set_team("idle", reset=["stop_idle_after"]).team.limits)
        self.assertRaisesRegex(ValueError, "stop_idle_after", operator.set_team, "idle", stop_idle_after=0)

    def test_closing_a_host(self) -> None:
        def views() -> list[api.HostView]:
            return [host for host in operator.hosts() if host.name == "gpus"]

        # The host is reserved, so that it gets no worlds of other tests.
        flags = [
            "--machine",
            "gpus",
            "--devices",
            "0,1",
            "--world",
            "on-gpus",
            "--state-dir",
            str(directory(self)),
            "--log-level",
            "error",
        ]
        login = cli("access", "add", "gpus", "--role", "host")
        agent = subprocess.Popen(
            [os.environ["TEST_MUSTER"], "host", "--servers", SERVERS, "--login", login, *flags], stdout=subprocess.DEVNULL
        )
        self.addCleanup(agent.wait, PATIENCE)
        self.addCleanup(agent.terminate)
        eventually(views)
        self.addCleanup(operator.uncordon, "gpus")  # a closed host would stay listed
        self.addCleanup(operator.uncordon, "gpus", gpus=[1])

        operator.cordon("gpus", gpus=[0, "1"], reason="fan")
        operator.uncordon("gpus", gpus=[0])
        self.assertEqual(["1"], [g.gpu.device for g in views()[0].gpus if g.why_out])
        self.assertRaisesRegex(ValueError, "gpus is empty", operator.cordon, "gpus", gpus=[])
        self.assertRaisesRegex(TypeError, "give a list", operator.cordon, "gpus", gpus="10")
        self.assertRaisesRegex(ValueError, "never", operator.drain, "gpus", by="never")

        self.assertEqual(4 * 3600 * 10**9, operator.drain("gpus", by="4h").drain_in_ns)
        self.assertEqual(api.Scheduling.STATE_CORDONED, views()[0].scheduling.state)
