"""Programs that join, and programs that a host runs."""

import multiprocessing
import os
import signal
import subprocess
import sys
import threading
import time
import unittest
from pathlib import Path
from unittest import mock

import muster
from harness import PATIENCE, cli, eventually, host, leader, operator, renewed, token
from muster import api


class Members(unittest.TestCase):
    def test_leader_changes(self):
        for fault in "kill", "pause":
            with self.subTest(fault), muster.Client(operator.status().leader.address) as client:
                events = client.watch(fault)
                client.create_world(fault)
                seen = [next(events)]
                me = muster.join(fault, 0, address="tcp:here:1", client=client)
                first = me.incarnation
                renewed(me)
                with leader(fault), me:
                    self.assertTrue(client.create_world(fault + "-next").changed)
                    renewed(me)
                    renewed(me)
                    self.assertEqual([(p.proc.incarnation, p.address) for p in client.procs(fault)], [(first, "tcp:here:1")])
                    me.complete()
                    while seen[-1].status != api.STATUS_COMPLETED:
                        seen.append(next(events))
                self.assertEqual([event.world_position for event in seen], list(range(1, len(seen) + 1)))

    def test_stop_waits_for_the_program(self):
        operator.create_world("stop")
        stops = []
        with muster.join("stop", 0, on_stop=stops.append) as me:
            self.assertIsNone(me.wait(0))
            view = api.ViewStopRequest(operation=operator.stop("stop", reason="enough", grace=60).operation)
            self.assertEqual(me.wait(PATIENCE), muster.Stop("enough", 60))
            eventually(lambda: operator.call(view).targets[0].accepted)
            renewed(me)
            self.assertFalse(operator.call(view).done)
        self.assertEqual(stops, [muster.Stop("enough", 60)])
        self.assertEqual(operator.call(view).targets[0].outcome, "stopped")
        self.assertEqual([t.name for t in threading.enumerate() if t.name.startswith("muster")], [])

    def test_exception_is_the_cause(self):
        operator.create_world("fails", spec=api.WorldSpec(on_failure=api.FAILURE_POLICY_STOP))
        with self.assertRaises(ValueError), muster.join("fails", 0):
            raise ValueError("no data " + "€" * 2000)
        with self.assertRaisesRegex(muster.WorldEnded, "ValueError: no data"):
            operator.wait("fails", timeout=PATIENCE)

    def test_take_over(self):
        with self.assertRaisesRegex(muster.Ended, "another process"), muster.join("taken", 300) as old:
            renewed(old)
            with self.assertRaises(muster.Refused):
                muster.join("taken", 300, key="other")
            new = muster.join("taken", 300, key="other", take_over=True)
            self.assertTrue(old.wait(PATIENCE))
        new.leave()
        self.assertEqual(operator.procs("taken"), [])

    def test_forked_workers(self):
        with muster.join("forks", 0) as me:
            renewed(me)
            with multiprocessing.get_context("fork").Pool(2) as pool:
                self.assertEqual(pool.map_async(abs, [-1, -2]).get(PATIENCE), [1, 2])
                renewed(me)
            renewed(me)
            self.assertFalse(me.stopping)

    def test_restore(self):
        operator.create_world("restored")
        with self.assertLogs("muster"), muster.join("restored", 0) as me:
            events, first = operator.watch("restored"), me.incarnation
            cli("state", "save", "saved")
            cli("state", "restore", "saved", "--yes")
            eventually(lambda: me.incarnation > first)
        operator.wait("restored", timeout=PATIENCE)
        with self.assertRaises(muster.EventsLost):
            next(events)

    def test_revoked(self):
        with self.assertRaises(muster.Denied), muster.join("revoked", 0, client=muster.Client(token=token("eve", "proc"))) as me:
            renewed(me)
            cli("access", "revoke", "eve")
            self.assertTrue(me.wait(PATIENCE))

    def test_orphaned(self):
        with self.assertRaisesRegex(muster.Ended, "orphaned"), muster.join("orphan", 0) as me:
            renewed(me)  # the welcome would replace the timeout
            with mock.patch("muster._member._Session.report"):
                me._joined.orphan_ns = 200_000_000
                self.assertTrue(me.wait(PATIENCE))

    def test_orphan_stop_reaches_a_member(self):
        self.addCleanup(cli, "cluster", "set", "orphan-stop=false")
        with muster.join("adopts", 0) as me:
            renewed(me)
            cli("cluster", "set", "orphan-stop=true")
            eventually(lambda: me._joined.orphan_ns > 0)
            cli("cluster", "set", "orphan-stop=false")
            eventually(lambda: me._joined.orphan_ns == 0)

    def test_order_after_a_suspend(self):
        operator.create_world("suspend")
        real, suspended = muster._member._now, [0]
        with mock.patch("muster._member._now", lambda: real() + suspended[0]), muster.join("suspend", 0) as me:
            renewed(me)
            self.assertGreater(me.lease, time.monotonic())
            with mock.patch("muster._member._Session.report"):
                suspended[0] = 3600
                self.assertLess(me.lease, time.monotonic())
                session = me._inbox
                stale = api.Order(id=2**62, proc=me._joined.proc, stop=api.StopOrder(operation=1, reason="stale"))
                session.put(api.SessionResponse(order=stale))
                eventually(lambda: me._inbox is not session or me.stopping)
                self.assertIsNone(me.wait(0.5))
                self.assertLess(me.lease, time.monotonic(), "a welcome alone gives no lease")
                operator.stop("suspend", reason="enough", grace=60)
                self.assertEqual(me.wait(PATIENCE), muster.Stop("enough", 60))

    def test_expiry_and_sigterm(self):
        operator.create_world("expires", spec=api.WorldSpec(timeouts=api.Timeouts(report_interval_ns=200_000_000, lease_ns=3_000_000_000)))
        program = "import muster\nwith muster.join('expires', 0) as me: print(flush=True); print(me.wait().reason)"
        child = subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE)
        self.addCleanup(child.kill)
        child.stdout.readline()
        for number, health in (signal.SIGSTOP, api.HEALTH_EXPIRED), (signal.SIGCONT, api.HEALTH_ALIVE):
            child.send_signal(number)
            eventually(lambda: operator.procs("expires")[0].health == health)
        child.terminate()
        self.assertEqual((child.communicate(timeout=PATIENCE)[0], child.returncode), (b"received SIGTERM\n", 0))
        self.assertEqual(operator.procs("expires"), [])

    def test_sigterm_reaches_another_thread(self):
        program = """
import muster, signal, threading
with muster.join("threads", 0) as me:
    threading.Timer(0.5, lambda: signal.pthread_kill(threading.get_ident(), signal.SIGTERM)).start()
    print(me.wait().reason)
"""
        operator.create_world("threads")
        self.assertEqual(subprocess.check_output([sys.executable, "-c", program], timeout=PATIENCE), b"received SIGTERM\n")


class Hosted(unittest.TestCase):
    def test_progress_and_drain(self):
        host("drained", """
def save(stop):
    time.sleep(0.2)
    pathlib.Path(f"saved{muster.rank()}").write_text(f"{muster.world()} {muster.world_size()} {os.environ['KEY']} {bool(stop.grace)}")
muster.on_stop(save)
if muster.rank():
    muster.join()
for step in range(1000):
    muster.progress(step)
pathlib.Path(f"ready{muster.rank()}").touch()
while not muster.stopping():
    time.sleep(0.05)
""", procs=2, secret_env={"KEY": "hush"})
        eventually(lambda: operator.world("drained").step == 999 and len(list(Path().glob("ready?"))) == 2)
        self.assertEqual([p.assignment.claimed for p in operator.procs("drained")], [False, True])
        eventually(lambda: operator.signal("drained", signal.SIGCONT).delivered == 2)
        self.addCleanup(operator.uncordon, "a")
        self.assertIn("drained", operator.drain("a").awaited_worlds)
        self.assertIn("drained", operator.drain("a", stop_all=True).worlds)
        self.assertRaisesRegex(muster.Error, "its agent is running", operator.remove_host, "a")
        operator.wait("drained", "ended", timeout=PATIENCE)
        self.assertEqual([Path(f"saved{rank}").read_text() for rank in (0, 1)], ["drained 2 hush False", "drained 2 hush True"])

    def test_stop_waits_for_the_callback(self):
        saves = """
def save(stop):
    time.sleep(0.5)
    pathlib.Path(muster.world() + ".saved").touch()
muster.on_stop(save)
"""
        endings = {
            "at-exit": "muster.join().wait()",
            "after-block": "with muster.join() as me: me.wait()",
            "in-callbacks": "for _ in 1, 2: muster.on_stop(lambda stop: (save(stop), me.leave()))\nme = muster.join()\nme.wait()",
        }
        for world, ending in endings.items():
            with self.subTest(world):
                host(world, saves + ending)
                eventually(lambda: [p.assignment.claimed for p in operator.procs(world)] == [True])
                view = api.ViewStopRequest(operation=operator.stop(world).operation)
                operator.wait(world, "ended", timeout=PATIENCE)
                self.assertTrue(Path(world + ".saved").exists())
                self.assertEqual(operator.call(view).targets[0].outcome, "stopped")

    def test_log_file_ends_with_the_reason(self):
        Path("ends.log").touch()
        program = "import muster\nwith muster.join() as me: print(me.wait().reason)"
        operator.submit([sys.executable, "-c", program], name="ends", grace=PATIENCE, log_file="ends.log")
        eventually(lambda: [p.assignment.claimed for p in operator.procs("ends")] == [True])
        operator.stop("ends", reason="typo")
        eventually(lambda: Path("ends.log").read_text().endswith(": canceled by ann: typo]\n"))
        self.assertRegex(Path("ends.log").read_text(), r"^typo\n\[muster: stopped at .*\n$")

    def test_exit_code_counts(self):
        host("again", "with muster.join(): pass\nraise SystemExit(2 - muster.attempt())", restart="all")
        self.assertEqual(operator.wait("again", timeout=PATIENCE).attempt, 2)

    def test_open_cluster_of_muster_run(self):
        program = "import muster\nwith muster.join() as me: print(len(me.client.procs(me.world)))"
        command = [os.environ["TEST_MUSTER"], "run", "--insecure", "-n", "1", "--no-tag", "--", sys.executable, "-c", program]
        self.assertEqual(subprocess.check_output(command, stdin=subprocess.DEVNULL, timeout=PATIENCE), b"1\n")

    def test_standard_library_is_enough(self):
        program = """
import muster, os, signal
assert (muster.hosted(), muster.rank(), muster.world_size(), muster.stopping()) == (False, 0, 1, False)
if not os.fork():
    signal.raise_signal(signal.SIGTERM)
assert os.wait()[1] == signal.SIGTERM
muster.progress(1)
with muster.phase("save"):
    assert open("progress").read() == "1 save\\n"
muster.progress(2)
"""
        subprocess.run([sys.executable, "-S", "-c", program], env={**os.environ, "MUSTER_PROGRESS": "progress"}, check=True)
        self.assertEqual(Path("progress").read_text(), "2\n")
