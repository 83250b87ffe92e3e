"""Resources, time limits, the queue, teams and usage."""

import math
import signal
import time
import unittest
from datetime import date, datetime, timedelta, timezone
from typing import Any

from harness import PATIENCE, cli, eventually, operator

import muster
from muster import _resources, api

NOWHERE = {"no": "host"}
HOUR = 3600 * 10**9


class Scheduler(unittest.TestCase):
    def create(self, world: str, **options: Any) -> api.WorldSpec:
        operator.create_world(world, ["true"], on=NOWHERE, **options)
        self.addCleanup(operator.stop, world)
        return operator.world(world).spec

    def test_keywords(self) -> None:
        spec = self.create(
            "asks", procs=2, gpus=2, cpus=0.5, memory="16G", time="4h", warn="USR1@5m", preemptible=True, distinct_hosts=True
        )
        self.assertEqual(api.Resources(gpus=2, milli_cpus=500, memory_bytes=16 << 30), spec.resources)
        self.assertEqual(api.TimeWarning(signal=10, before_ns=HOUR // 12), spec.warn)
        self.assertEqual((4 * HOUR, True, True), (spec.time_limit_ns, spec.preemptible, spec.distinct_hosts))
        self.assertTrue(self.create("no-gpu", gpus=0).resources.HasField("gpus"))
        self.assertFalse(self.create("silent").HasField("resources"))

        (waiting,) = operator.queue("asks")
        self.assertEqual(("asks", "ann", 2, 4), (waiting.world, waiting.owner, waiting.slots, waiting.gpus))
        self.assertIn("no host in service meets its requirements", waiting.why)
        self.assertEqual(["asks", "no-gpu"], [w.world for w in operator.queue() if w.world in ("no-gpu", "asks")])

    def test_forms(self) -> None:
        for memory, size in {1 << 30: 1 << 30, 2e9: 2 * 10**9, "512k": 1 << 19, "1.5g": 3 << 29, "2 MiB": 2 << 20, "1GB": 10**9}.items():
            self.assertEqual(api.Resources(memory_bytes=size), _resources.resources(None, 0, memory))
        self.assertEqual(api.Resources(milli_cpus=1), _resources.resources(None, 1e-9, 0))
        for span in 5400, timedelta(minutes=90), "1h30m", "1.5h", "90 min", "01:30:00", "0-01:30:00":
            self.assertEqual(3 * HOUR // 2, _resources.limit_ns("time", span))
        for warn in (signal.SIGUSR2, 60), ("usr2", timedelta(minutes=1)), "SIGUSR2@1m", "12@60s":
            self.assertEqual(api.TimeWarning(signal=12, before_ns=60 * 10**9), _resources.warning(warn))
        for since in date(1970, 1, 2), datetime(1970, 1, 2, 1, tzinfo=timezone(timedelta(hours=1))):
            self.assertEqual(86_400_000, _resources.since_ms(since))

    def test_bad_input(self) -> None:
        for keyword, values in {
            "time": [0, -1, math.inf, math.nan, timedelta(days=36500), "30", "10:00", "5M", ""],
            "memory": [-1, 16, "16", math.nan, "lots", "1,5G"],
            "cpus": [-1, math.inf],
            "warn": ["USR1", "NONE@5m", "USR1@0s", signal.SIGUSR1],
        }.items():
            for value in values:
                with self.subTest(keyword=keyword, value=value), self.assertRaisesRegex(ValueError, f"cannot use {keyword}"):
                    operator.create_world("never", ["true"], **{keyword: value})
        self.assertRaises(muster.Refused, operator.create_world, "never", ["true"], gpus=1, devices=1)
        self.assertRaises(muster.NotFound, operator.world, "never")
        self.assertRaisesRegex(ValueError, "since", operator.usage, time.time())

    def test_time_limit(self) -> None:
        self.create("limited", time=60)
        for limit, ns in (timedelta(hours=2), 2 * HOUR), (None, 0):
            operator.set_time_limit("limited", limit)
            self.assertEqual(ns, operator.world("limited").spec.time_limit_ns)

    def test_teams_and_usage(self) -> None:
        member = muster.Client(operator.servers, token=cli("access", "add", "vi", "--role", "operator", "--team", "vision", "--lasting"))
        self.assertRaises(muster.Denied, member.set_team, "vision", gpus=1)
        self.assertRaises(ValueError, operator.set_team, "vision", weight=0)
        operator.set_team("vision", gpus=0, max_gpus=8, slots=4, weight=2, default_time="1h", max_time=timedelta(days=1))
        limits = operator.set_team("vision", max_slots=6, reset=["max_gpus", "max_time"]).team.limits
        self.assertEqual(api.TeamLimits(gpus=0, slots=4, max_slots=6, weight=2, default_time_ns=HOUR), limits)

        member.create_world("counted", ["sleep", "100"], gpus=0)
        member.wait("counted", "live", timeout=PATIENCE)
        self.assertEqual([api.TeamView(team="vision", limits=limits, slots=1)], member.teams())
        eventually(lambda: any(row.slot_ms for row in operator.usage("1d", team="vision").totals))
        member.stop("counted")
        member.wait("counted", "ended", timeout=PATIENCE)
        self.assertEqual([("vision", "vi")], [(row.team, row.owner) for row in member.usage().totals])
        self.assertEqual([], list(member.usage(date.today() + timedelta(days=3)).totals))
        self.assertEqual([], list(member.usage(until=date.today() - timedelta(days=3)).totals))
        self.assertRaisesRegex(TypeError, "until", member.usage, until="2026-04-01")
        self.assertRaisesRegex(ValueError, "until", member.usage, date(2026, 4, 1), until=date(2026, 3, 1))
        limits = operator.set_team("vision", default_cpus_per_gpu=8, default_memory_per_gpu="60G", default_memory_per_cpu="4G").team.limits
        self.assertEqual((8000, 60 << 30), (limits.default_milli_cpus_per_gpu, limits.default_memory_bytes_per_gpu))
        limits = operator.set_team("vision", reset=["default_cpus_per_gpu", "default_memory_per_gpu"]).team.limits
        self.assertEqual((0, 0), (limits.default_milli_cpus_per_gpu, limits.default_memory_bytes_per_gpu))
        self.assertEqual(4 << 30, limits.default_memory_bytes_per_cpu)
        operator.delete_team("vision")
        self.assertEqual([], member.teams())
