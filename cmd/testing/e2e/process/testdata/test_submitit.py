"""TestSubmitit runs this with a login, and two hosts of two slots, with the GPUs 4 to 7."""

import ctypes
import os
import shlex
import signal
import socket
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path

import submitit
from submitit.core.utils import FailedJobError, UncompletedJobError

import muster

PATIENCE = 90
cluster = muster.Client()


def eventually(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, cluster.list_jobs()
        time.sleep(0.2)


def hang():
    """Block in native code, where no signal handler of Python runs."""
    mutex = ctypes.create_string_buffer(64)
    while True:
        ctypes.PyDLL(None).pthread_mutex_lock(mutex)


class Training(submitit.helpers.Checkpointable):
    """Runs until it has made some checkpoints."""

    saves = 0

    def __call__(self, wanted):
        print("running after", self.saves)
        while self.saves < wanted:
            time.sleep(0.1) if muster.rank() == 0 else hang()
        return self.saves

    def checkpoint(self, wanted):
        self.saves += 1
        return super().checkpoint(wanted)


class Declining(Training):
    def checkpoint(self, wanted):
        return None


class Epochs(submitit.helpers.Checkpointable):
    """Task 0 asks for a checkpoint after each epoch but the last. Its peers fail as soon as it has gone."""

    epoch = 0

    def __call__(self, wanted):
        self.epoch += 1
        if self.epoch == wanted:
            return muster.attempt()
        if muster.rank() > 0:
            await_end_of_first_task()
            raise ConnectionResetError
        listener = socket.create_server(muster.master())
        self.peers = [listener.accept()[0].detach() for _ in range(1, muster.world_size())]
        signal.raise_signal(signal.SIGUSR2)


def await_end_of_first_task():
    with socket.socket() as link:
        while link.connect_ex(muster.master()):
            time.sleep(0.1)
        link.recv(1)


def exported(*arguments):
    helper = submitit.helpers.TorchDistributedEnvironment().export(*arguments)
    assert (helper.master_addr, helper.master_port) == muster.master()
    return [os.environ[name] for name in ("RANK", "WORLD_SIZE", "LOCAL_RANK", "CUDA_VISIBLE_DEVICES")]


def executor(requeues=3, options=None, python=None, **parameters):
    made = submitit.AutoExecutor("my logs/%j", cluster="muster", muster_max_num_timeout=requeues, muster_python=python)
    made.update_parameters(muster_options={"grace": "5m", **(options or {})}, **parameters)  # no test may wait for the grace
    return made


def await_run(job, saves=0):
    eventually(lambda: (job.stdout() or "").count(f"running after {saves}") == job.num_tasks)


def results(job):
    eventually(job.done)
    return job.results()


def end(job):
    eventually(lambda: job.watcher.is_done(job.job_id, "force"))
    return job.state


class Submitit(unittest.TestCase):
    def tearDown(self):
        for job in cluster.cancel_jobs("*", grace=1):
            job.wait(PATIENCE)

    def test_image(self) -> None:
        if not all("image" in host.spec.features for host in cluster.hosts()):
            self.skipTest("the hosts cannot run images; 'muster hosts' shows why")
        root = Path("image")
        (root / "usr/bin").mkdir(parents=True)
        (root / "usr/bin/python3").symlink_to(sys.executable)
        (root / "marker").write_text("of the image")
        software = [f"{path}:ro" for path in (sys.prefix, "/lib", "/lib64") if os.path.exists(path)]
        inside = submitit.AutoExecutor("my logs/%j", cluster="muster", muster_image=root, muster_mounts=software)
        jobs = inside.map_array(lambda n: (n, sys.executable, Path("/marker").read_text()), [1, 2])
        self.assertEqual([[(n, "/usr/bin/python3", "of the image")] for n in (1, 2)], [results(job) for job in jobs])

    def test_result(self):
        job = executor(name="my_run 1", mem_gb=0.5, timeout_min=7).submit(lambda a: (a, submitit.JobEnvironment().job_id), 3)
        self.assertEqual(results(job), [(3, job.job_id)])
        self.assertEqual(end(job), "COMPLETED")
        spec = cluster.wait(job.job_id, "ended").spec
        self.assertEqual((spec.resources.memory_bytes, spec.time_limit_ns), (2**29, 420e9))
        later = executor(options={"after": job.job_id, "at_once": 2}).submit(abs, -1)
        self.assertEqual((results(later), end(later)), ([1], "COMPLETED"))

    def test_exception(self):
        job = executor().submit(divmod, 1, 0)
        self.assertRaisesRegex(FailedJobError, "ZeroDivisionError", results, job)
        self.assertEqual(end(job), "FAILED")
        self.assertIn("ZeroDivisionError", job.stderr())
        self.assertIn("ZeroDivisionError", cluster.wait(job.job_id, "ended").first_cause.exit.last_lines)

    def test_failed_start(self):
        job = executor(options={"cwd": "/no/such/directory"}).map_array(abs, [1, 2])[1]
        job._results_timeout_s = 0  # submitit would wait for a slow file system
        self.assertRaisesRegex(UncompletedJobError, r"muster explain submitit-\d+-1'", results, job)

    def test_array(self):
        jobs = executor(name="sweep", options={"at_once": 1}).map_array(Training(), [1, 1, 0])
        await_run(jobs[0])
        self.assertEqual([job.get_info()["State"] for job in jobs], ["RUNNING", "PENDING", "PENDING"])
        self.assertEqual([job.kind for job in cluster.list_jobs("sweep-*")], [muster.api.JobSummary.KIND_ARRAY])
        jobs[1].cancel()
        jobs[0].cancel()
        self.assertEqual([end(job) for job in jobs], ["CANCELLED", "CANCELLED", "COMPLETED"])
        self.assertEqual(results(jobs[2]), [0])

    def test_cancel(self):
        job = executor(tasks_per_node=2).submit(Training(), 1)
        await_run(job)
        job.cancel()
        self.assertEqual((end(job), job.submission().function.saves), ("CANCELLED", 0))

    def test_preemption(self):
        pairs = executor(requeues=0, timeout_min=600, tasks_per_node=2, options={"preemptible": True})  # a short job would be spared
        with pairs.batch():
            job, declining = pairs.submit(Training(), 1), pairs.submit(Declining(), 1)
        await_run(job)
        await_run(declining)
        self.assertEqual(cluster.submit(["true"], procs=4, priority=1).wait(PATIENCE), 0)
        self.assertEqual(results(job), [1, 1])
        self.assertRaisesRegex(FailedJobError, "returned None", results, declining)
        self.assertEqual((end(declining), declining.task(0).stdout().count("running after")), ("FAILED", 1))

    def test_drain(self):
        job = executor(requeues=0).submit(Training(), 1)
        await_run(job)
        cluster.drain(host := cluster.procs(job.job_id)[0].machine)
        self.addCleanup(cluster.uncordon, host)
        self.assertEqual(results(job), [1])

    def test_time_limit(self):
        brief = executor(requeues=1, options={"warn": "USR2@285s"})
        endless, plain = brief.submit(Training(), 9), brief.submit(time.sleep, 1000)
        brief.update_parameters(tasks_per_node=2)
        self.assertEqual(results(brief.submit(Training(), 1)), [1, 1])
        self.assertRaisesRegex(FailedJobError, "not checkpointable", results, plain)
        self.assertRaisesRegex(FailedJobError, "too many times", results, endless)
        worlds = [cluster.wait(job.job_id, "ended", timeout=PATIENCE) for job in (plain, endless)]
        self.assertEqual([world.attempt for world in worlds], [1, 2])

    def test_signal_of_task(self):
        early = executor(requeues=0, timeout_min=60, tasks_per_node=2).map_array(Epochs(), [3, 1])
        self.assertEqual([results(job) for job in early], [[3, 3], [1, 1]])
        late, endless = executor(requeues=1).map_array(Epochs(), [2, 9])  # within ten minutes of the limit
        self.assertEqual(results(late), [2])
        self.assertRaisesRegex(FailedJobError, "too many times", results, endless)
        worlds = [cluster.wait(job.name_in_muster, "ended", timeout=PATIENCE) for job in (early[0], late, endless)]
        asked, renewed = muster.api.Cause.FAULT_REQUEST, muster.api.Cause.FAULT_TIME_LIMIT
        self.assertEqual([[cause.fault for cause in world.earlier_causes] for world in worlds], [[asked, asked], [renewed], [renewed]])

    def test_signal_of_owner(self):
        job = executor(requeues=0, timeout_min=60, nodes=2).submit(Training(), 2)
        await_run(job)
        cluster.signal(job.job_id, signal.SIGUSR2)
        await_run(job, saves=1)
        job._interrupt()
        self.assertEqual(results(job), [2, 2])

    def test_warning_of_long_limit(self):
        """submitit alone would take a signal that early for a preemption."""
        job = executor(requeues=0, timeout_min=60, options={"warn": "USR2@3585s"}).submit(Training(), 1)
        self.assertRaisesRegex(FailedJobError, "too many times", results, job)

    def test_torch_helper(self):
        both = executor(nodes=2, tasks_per_node=2, gpus_per_node=2)
        for arguments in (), (True, True):
            found = results(both.submit(exported, *arguments))
            self.assertEqual([task[:3] for task in found], [[str(rank), "4", str(rank % 2)] for rank in range(4)])
            self.assertEqual(sorted(task[3] for task in found), list("4567"))
        pair = executor(tasks_per_node=2, gpus_per_node=2, options={"no_torchrun": True})
        first, second = results(pair.submit(exported, False))
        self.assertEqual((first[:3], second[:3]), (["0", "2", "0"], ["1", "2", "1"]))
        self.assertIn((first[3], second[3]), [("4,5", "4,5"), ("6,7", "6,7")])

    def test_python(self):
        job = executor(python=f"env WRAPPED='a b' {shlex.quote(sys.executable)}").submit(os.getenv, "WRAPPED")
        self.assertEqual(results(job), ["a b"])

    def test_several_tasks(self):
        def describe():
            env = submitit.JobEnvironment()
            return env.global_rank, env.node, env.local_rank, env.num_tasks, len(env.hostnames)

        job = executor(nodes=2, tasks_per_node=2).submit(describe)
        self.assertEqual(results(job), [(rank, rank // 2, rank % 2, 4, 2) for rank in range(4)])
        for job in executor(tasks_per_node=2).map_array(lambda bad: 1 / 0 if muster.rank() == bad else hang(), [0, 1]):
            self.assertRaisesRegex(FailedJobError, "ZeroDivisionError", results, job)

    def test_outage(self):
        job = executor().submit(Training(), 1)
        await_run(job)
        servers = [int(pid) for pid in os.environ["TEST_SERVER_PIDS"].split()]
        for pid in servers:
            os.kill(pid, signal.SIGSTOP)
        try:
            with self.assertLogs("submitit", "WARNING"):
                self.assertFalse(job.done(force_check=True))
        finally:
            for pid in servers:
                os.kill(pid, signal.SIGCONT)
        eventually(lambda: job.get_info().get("State") == "RUNNING")

    def test_bad_input(self):
        self.assertRaisesRegex(ValueError, "evenly", executor(gpus_per_node=3, tasks_per_node=2).submit, abs, 1)
        self.assertRaisesRegex(ValueError, "procs in muster_options", executor(options={"procs": 2}).submit, abs, 1)
        self.assertRaisesRegex(TypeError, "pickle", executor().submit, list, (i for i in "ab"))
        self.assertEqual(cluster.list_jobs(since=None), [])

    def test_affinity(self):
        program = "import submitit, sys; e = submitit.AutoExecutor('.'); e.update_parameters(time=9); "
        program += "print(e.cluster, e.parameters.get('time'), 'grpc' in sys.modules)"
        with tempfile.TemporaryDirectory() as empty:

            def chosen(**env):
                command = [sys.executable, "-W", "ignore", "-c", program]
                return subprocess.check_output(command, env={**os.environ, "PATH": empty, **env}, text=True).strip()

            self.assertEqual(chosen(), "muster None False")
            self.assertEqual(chosen(XDG_CONFIG_HOME=empty), "local None False")
            self.assertEqual(chosen(MUSTER_TOKEN="mp1-pass"), "local None False")
            Path(empty, "srun").touch(0o755)
            self.assertEqual(chosen(), "slurm 9 False")


if __name__ == "__main__":
    unittest.main()
