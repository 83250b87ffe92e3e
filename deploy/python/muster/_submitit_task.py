"""The plugin for submitit, inside a rank.

The rank's program is a parent of submitit's process. Muster sends the same signal for a cancellation and a preemption, and
the parent asks the cluster which it is. It can also end a task that hangs in native code, where Python handles no signal.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from submitit.core import job_environment, utils

import muster

# The exit code after an exception, which submitit has stored as the result. Muster must not requeue such a job.
EXIT_FINAL = 1
_TAIL_BYTES = 2048


def _world(with_places: bool = False) -> muster.api.WorldView:
    """Return the world of this rank, with its rank 0."""
    request = muster.api.ViewRequest(worlds=[muster.world()], generation=muster.generation(), ranks=[0], with_places=with_places)
    with muster.Client(token=os.environ.get("MUSTER_TOKEN", ""), timeout=5) as cluster:
        for world in cluster.call(request).worlds:
            return world
    raise muster.NotFound(f"job {muster.world()} is gone")


def _yield_mark() -> Path:
    """Return the file that exists if this run ends for another reason than its time limit."""
    return Path(os.path.dirname(os.environ["MUSTER_PROGRESS"]) or tempfile.gettempdir(), "yields-" + os.environ["MUSTER_RUN"])


class _SignalHandler(job_environment.SignalHandler):
    def has_timed_out(self) -> bool:
        """submitit guesses from the running time, and would take each preemption of a short job for a timeout."""
        return not _yield_mark().exists()


class MusterJobEnvironment(job_environment.JobEnvironment):
    """It needs no _requeue: the cluster requeues a job that was preempted, or has exited after its warning."""

    _env = {
        "array_task_id": "MUSTER_ARRAY_INDEX",
        "num_tasks": "WORLD_SIZE",
        "num_nodes": "GROUP_WORLD_SIZE",
        "node": "GROUP_RANK",
        "global_rank": "RANK",
        "local_rank": "LOCAL_RANK",
    }

    @property
    def raw_job_id(self) -> str:
        return os.environ.get("MUSTER_JOB") or os.environ["MUSTER_WORLD"]

    @property
    def array_job_id(self) -> str | None:
        return self.raw_job_id if self.array_task_id else None

    @property
    def hostnames(self) -> list[str]:
        """Programs meet at the first name, so that is the address of rank 0."""
        others = _world(with_places=True).places[1:] if self.num_nodes > 1 else []
        return [os.environ["MASTER_ADDR"], *(place.host for place in others)]

    def _handle_signals(self, paths: utils.JobPaths, submission: utils.DelayedSubmission) -> None:
        """Unlike under Slurm, SIGTERM ends the task."""
        signal.signal(self._usr_sig(), _SignalHandler(self, paths, submission).checkpoint_and_try_requeue)


def _stop_wants_checkpoint() -> bool:
    """Report whether the job will run again. Without an answer, a needless checkpoint is better than a missing one."""
    api = muster.api
    try:
        world = _world()
        if world.condition.status != api.STATUS_RESTARTING or world.first_cause.fault == api.Cause.FAULT_UNSPECIFIED:
            return False
        if world.first_cause.fault == api.Cause.FAULT_TIME_LIMIT:
            return True
    except muster.Error as error:
        print(f"muster: cannot learn why the job stops: {error}", file=sys.stderr)
    _yield_mark().touch()
    return True


def _await_first_task() -> None:
    while True:
        try:
            if all(proc.assignment.state == muster.api.Assignment.STATE_ENDED for proc in _world().procs):
                return
        except muster.Unavailable:
            pass  # the grace period bounds the wait
        except muster.Error:
            return
        time.sleep(1)


def _supervise(task: subprocess.Popen[bytes], signals: int, checkpoint: int) -> int:
    """Pass on the signals from a pipe until the task has ended, and return its exit code. It is asked for one checkpoint at most."""
    is_saving = False
    while task.poll() is None:
        number = os.read(signals, 1)[0]
        if number == signal.SIGTERM and _stop_wants_checkpoint():
            if not is_saving:
                task.send_signal(checkpoint)
            is_saving = True
            if muster.rank() > 0:  # task 0 may need its peers for the checkpoint
                _await_first_task()
                task.kill()
        elif number != signal.SIGCHLD and not (is_saving and number == checkpoint):
            task.send_signal(number)
            is_saving |= number == checkpoint
    if is_saving and task.returncode and muster.rank() > 0:
        _await_first_task()  # a peer that has lost task 0 must not become the first cause
    return task.returncode if task.returncode >= 0 else 128 - task.returncode


def main(folder: str, errors: str, checkpoint: str) -> int:
    """Run one task. errors names the log that gets its standard error, and checkpoint the signal that asks for one."""
    signals, wakeup = os.pipe()
    os.set_blocking(wakeup, False)
    signal.set_wakeup_fd(wakeup)
    warning = signal.Signals["SIG" + checkpoint]
    for number in {signal.SIGTERM, signal.SIGCHLD, signal.SIGINT, signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2, warning}:
        signal.signal(number, lambda *_: None)
    os.environ.update(SUBMITIT_EXECUTOR="muster", SUBMITIT_FOLDER=folder, SUBMITIT_PREEMPT_SIGNAL=checkpoint)
    paths = MusterJobEnvironment().paths
    if muster.rank() == 0 and muster.attempt() > 1 and paths.result_pickle.exists():  # the submitter may have read it
        if utils.pickle_load(paths.result_pickle)[0] == "error":
            print("muster: the function has failed, or declined its requeue, in an earlier attempt", file=sys.stderr)
            return EXIT_FINAL
        if muster.world_size() == 1:
            return 0
    paths.result_pickle.unlink(missing_ok=True)
    paths.folder.mkdir(parents=True, exist_ok=True)
    print(f"muster: the output is in {paths.stdout}", flush=True)
    with paths.stdout.open("ab") as out, getattr(paths, errors).open("a+b") as err:
        task = subprocess.Popen([sys.executable, "-u", "-m", "submitit.core._submit", folder], stdout=out, stderr=err)
        if code := _supervise(task, signals, warning):  # the cause of the failure quotes these lines
            sys.stderr.buffer.write(os.pread(err.fileno(), _TAIL_BYTES, max(os.fstat(err.fileno()).st_size - _TAIL_BYTES, 0)))
    return code


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
