"""Listing, finding, waiting for, canceling and repeating jobs of any kind."""

import io
import unittest
from pathlib import Path

from fake import Server, directory
from harness import PATIENCE, eventually, operator, token

import muster
from muster import api

NOWHERE = {"rack": "none"}


class Handles(unittest.TestCase):
    def test_a_task_gets_its_world_between_two_calls(self) -> None:
        world = api.WorldView(world="sweep-1", generation=7)
        views = iter([api.ViewResponse(), api.ViewResponse(worlds=[world])])
        found = api.FindJobResponse(part=api.FindJobResponse.Part(world="sweep-1", generation=7))
        client = Server(self, View=lambda *_: next(views, api.ViewResponse()), FindJob=lambda *_: found).client()
        self.assertEqual(world, client.world("sweep-1"))
        self.assertRaises(muster.NotFound, client.world, "sweep-1")  # a lasting refusal is reported

    def test_both_kinds(self) -> None:
        for kind in {}, {"array": [4], "max_failed": 1}:
            with self.subTest(kind):
                fixed = Path(directory(self), "fixed")
                log = fixed.with_name("log")
                job = operator.submit(["sh", "-c", f"echo hello; test -e {fixed} || exit 7"], name="both-%j", log_file=log, **kind)
                found, output = operator.find_job(int(job.name.removeprefix("both-"))), io.StringIO()
                self.assertEqual((7, 7), (found.wait(PATIENCE, output=output), job.wait(PATIENCE)))
                self.assertRegex(output.getvalue(), r"^(\[4/0\] )?hello\n$")
                self.assertEqual(["hello"], [str(line) for line in found.logs()])
                eventually(lambda log=log: log.exists() and "hello" in log.read_text())
                self.assertEqual([job.summary()], operator.list_jobs(job.name, status="Failed"))
                self.assertEqual([], operator.list_jobs(job.name, since=None))
                self.assertFalse(job.cancel())
                fixed.touch()
                self.assertEqual(0, job.again().wait(PATIENCE))
                self.assertEqual(0 if kind else 7, found.exit_code())

    def test_hold_and_release(self) -> None:
        for kind in {}, {"array": [1, 2]}:
            with self.subTest(kind):
                job = operator.submit(["true"], hold=True, **kind)
                follower = operator.submit(["true"], after_start=job)
                self.assertEqual(0, operator.submit(["true"], begin="0.2s").wait(PATIENCE))
                self.assertTrue(job.hold(reason="no data"))
                self.assertEqual((api.STATUS_PENDING, "no data"), (job.summary().status, job.summary().deferral.hold.reason))
                self.assertFalse(follower.release())
                self.assertIsNone(follower.exit_code())
                self.assertTrue(job.release())
                self.assertEqual((0, 0), (job.wait(PATIENCE), follower.wait(PATIENCE)))

    def test_begin_time(self) -> None:
        job = operator.submit(["true"], begin="1h")
        eventually(lambda: job.summary().obstacle == api.JobSummary.OBSTACLE_BEGIN_TIME)
        job.cancel()

    def test_cancel_without_grace(self) -> None:
        ready = Path(directory(self), "ready")
        job = operator.submit(["sh", "-c", f"trap '' TERM; touch {ready}; exec sleep 600"], grace="5m")
        eventually(ready.exists)
        job.cancel(grace="0s")
        eventually(lambda: job.exit_code() is not None)

    def test_requeue_and_hold(self) -> None:
        for kind in {}, {"array": [1]}:
            with self.subTest(kind):
                ran = Path(directory(self), "ran")
                job = operator.submit(["sh", "-c", f"test -e {ran} || {{ touch {ran}; exec sleep 600; }}"], requeue=True, **kind)
                eventually(ran.exists)
                job.requeue(hold=True)
                eventually(lambda job=job: job.summary().obstacle == api.JobSummary.OBSTACLE_HELD_BY_USER)
                self.assertTrue(job.release())
                self.assertEqual(0, job.wait(PATIENCE))

    def test_tasks(self) -> None:
        first = operator.submit(["true"], on=NOWHERE)
        array = operator.submit(["sh", "-c", "echo task; exit $MUSTER_ARRAY_INDEX"], array=[3, 4, 5], after_any=first)
        canceled, last = operator.find_job(array.name + "-4"), operator.find_job(array.name + "-5")
        self.assertEqual((None, []), (last.exit_code(), list(last.logs())))
        self.assertRaises(muster.Timeout, last.wait, 0.01)
        self.assertRaisesRegex(muster.Refused, "has not ended", first.again)
        self.assertTrue(canceled.cancel() and first.cancel())
        self.assertEqual(["task"], [str(line) for line in last.logs(follow=True)])
        self.assertEqual((1, 5), (canceled.wait(PATIENCE), last.wait(output=io.StringIO())))
        self.assertRaisesRegex(muster.Refused, "only a part", last.again)

    def test_methods_for_worlds(self) -> None:
        first = operator.submit(["true"], on=NOWHERE)
        command = ["sh", "-c", "trap : USR1; echo up; while :; do sleep 1 & wait; done"]
        after = operator.submit(command, name="later-%j", after_any=first, grace=1)
        array = operator.submit(command, name="many-%j", array="0-1%1", grace=1)
        number = int(after.name.removeprefix("later-"))
        self.assertRaisesRegex(muster.NotFound, "is not running", operator.signal, number, 10)
        self.assertRaisesRegex(muster.NotFound, "waits for its turn", operator.restart, array.name + "-1")
        self.assertRaisesRegex(muster.Timeout, "pending", operator.wait, array.name + "-1", timeout=0.01)
        self.assertRaisesRegex(muster.Refused, f"it now has {array.name}-0$", operator.explain, array.name)
        first.cancel()
        for job in number, array.name:
            with self.subTest(job):
                operator.wait(job, "live", timeout=PATIENCE)
                eventually(lambda job=job: [str(line) for line in operator.logs(job)] == ["up"])
                self.assertEqual((1, 1), (len(operator.procs(job)), operator.signal(job, 10).delivered))
                self.assertEqual(1, operator.restart(job, all=True).ranks)
        operator.set_time_limit(number, "1h")
        self.assertEqual(after.name + "-main-0", operator.world(number).world)
        for job in number, array.name:
            operator.stop(job)
            operator.wait(job, "ended", timeout=PATIENCE)
        operator.delete_world(array.name)
        self.assertRaises(muster.NotFound, array.view)

        waiting = operator.submit(["true"], array=[0, 1], on=NOWHERE)
        self.assertEqual([waiting.name + "-0", waiting.name + "-1"], [world.world for world in operator.queue(waiting.name)])
        operator.stop(waiting.name)
        operator.wait(waiting.name, "ended", timeout=PATIENCE)
        operator.run_again(waiting.name)
        self.assertTrue(waiting.cancel())

    def test_history(self) -> None:
        job = operator.submit_job(command=["sh", "-c", "exit 9"])
        job.wait(PATIENCE)
        operator.submit_job(command="true", name=job.name, replace=True).wait(PATIENCE)
        found = operator.find_job(job.name, generation=job.generation)
        self.assertEqual(9, found.wait(PATIENCE, output=io.StringIO()))
        self.assertEqual([True], [past.only_history for past in operator.list_jobs(job.name, status="failed", since="all")])
        self.assertRaisesRegex(muster.Refused, "history", found.again)
        self.assertRaises(muster.NotFound, found.logs)
        self.assertRaises(muster.NotFound, operator.find_job, "never-submitted")

    def test_selection(self) -> None:
        with muster.Client(token=token("colleague", "operator")) as colleague:
            colleague.submit(["true"], name="pick-other", on=NOWHERE)
        operator.submit(["true"], name="pick-one", on=NOWHERE, labels={"a": "b"})
        roles = operator.submit_job(command="true", name="pick-roles", on=NOWHERE)
        self.assertEqual(3, len(operator.list_jobs("pick-*", all=True)))
        self.assertEqual(["pick-one"], [job.job for job in operator.list_jobs("pick-*", labels={"a": "b"})])
        self.assertRaisesRegex(ValueError, "'bad' is unknown", operator.list_jobs, status="live,bad")
        self.assertRaises(ValueError, operator.cancel_jobs, labels={})
        self.assertRaises(muster.NotFound, operator.cancel_jobs, "pick-one", "pick-oth*")
        self.assertEqual(["pick-roles", "pick-one"], [job.name for job in operator.cancel_jobs("pick-*", pending=True)])
        self.assertEqual((1, api.STATUS_STOPPED), (roles.wait(PATIENCE), roles.summary().status))
        self.assertTrue(roles.again().cancel())
        self.assertEqual(["pick-other"], [job.name for job in operator.cancel_jobs(owner="colleague")])

    def test_priority(self) -> None:
        single, array = operator.submit(["true"], on=NOWHERE), operator.submit(["true"], array=[0, 1], on=NOWHERE)
        for job in single, array:
            self.addCleanup(job.cancel)
            job.set_priority(-2)
        eventually(lambda: array.view().roles[0].worlds)
        operator.find_job(array.name + "-0").set_priority(-3)
        specs = single.view().spec, array.view().spec.roles[0].world, operator.world(array.name + "-0").spec
        self.assertEqual([-2, -2, -3], [spec.priority for spec in specs])

    def test_limits_per_user(self) -> None:
        self.addCleanup(operator.delete_team, "per-user")
        operator.set_team("per-user", max_gpus_per_user=0, max_slots_per_user=4)
        operator.set_team("per-user", reset=["max_slots_per_user"])
        self.assertIn(api.TeamLimits(max_gpus_per_user=0), [team.limits for team in operator.teams()])
