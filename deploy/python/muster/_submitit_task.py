"""The plugin for submitit, inside a rank.

The rank's program is a parent of submitit's process. Muster sends the same signal for a cancellation and a preemption, and
the parent asks the cluster which it is. It can also end a task that hangs in native code, where Python handles no signal.

After its checkpoint, task 0 asks the cluster for the next attempt. As in submitit, only a timeout counts toward max_num_timeout,
and it alone renews the time limit. The origin of the signal decides whether it is one:

    a preemption, a drain or a restart   no; the parent leaves the mark _YIELDS
    the time limit, or its warning       yes; the parent leaves the mark _AT_LIMIT
    the task itself, or its owner        submitit guesses from the running time
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from types import FrameType

from submitit.core import job_environment, utils

import muster

from ._submitit_torch import adapt_export

# The exit code after an exception, which submitit has stored as the result. Muster must not requeue such a job.
EXIT_FINAL = 1
_TAIL_BYTES = 2048
_YIELDS, _AT_LIMIT = "yields", "at-limit"
# The clock of a view may lag behind that of the warning.
_CLOCK_SLACK_NS = 5 * 10**9
# How long a requeue waits for the cluster, as long as submitit waits for Slurm.
_REQUEUE_SECONDS = 60
# With no_torchrun, the variables with the position of a rank have this prefix.
_PREFIX = "MUSTER_" if "MUSTER_RANK" in os.environ else ""


def _own_client(timeout: float) -> muster.Client:
    """Return a client with the pass of this rank."""
    return muster.Client(token=os.environ.get("MUSTER_TOKEN", ""), timeout=timeout)


def _world(with_places: bool = False) -> muster.api.WorldView:
    """Return the world of this rank, with its rank 0."""
    request = muster.api.ViewRequest(worlds=[muster.world()], generation=muster.generation(), ranks=[0], with_places=with_places)
    with _own_client(timeout=5) as cluster:
        for world in cluster.call(request).worlds:
            return world
    raise muster.NotFound(f"job {muster.world()} is gone")


def _mark(reason: str) -> Path:
    """Return the file that exists if this run ends for that reason."""
    return Path(os.path.dirname(os.environ["MUSTER_PROGRESS"]) or tempfile.gettempdir(), f"{reason}-{os.environ['MUSTER_RUN']}")


class _SignalHandler(job_environment.SignalHandler):
    def has_timed_out(self) -> bool:
        """submitit guesses from the running time, and would take each preemption of a short job for a timeout."""
        if _mark(_YIELDS).exists():
            return False
        return _mark(_AT_LIMIT).exists() or super().has_timed_out()

    def checkpoint_once(self, number: int, frame: FrameType | None) -> None:
        """The requeue stops this rank, for which the parent may ask for a checkpoint again."""
        signal.signal(number, signal.SIG_IGN)
        self.checkpoint_and_try_requeue(number, frame)


class MusterJobEnvironment(job_environment.JobEnvironment):
    _env = {
        "array_task_id": "MUSTER_ARRAY_INDEX",
        "num_tasks": _PREFIX + "WORLD_SIZE",
        "num_nodes": _PREFIX + "GROUP_WORLD_SIZE",
        "node": "NODE_RANK",
        "global_rank": _PREFIX + "RANK",
        "local_rank": _PREFIX + "LOCAL_RANK",
    }

    def activated(self) -> bool:
        """Each TorchDistributedEnvironment calls this first, also in a process that a task has started."""
        is_task: bool = super().activated()
        if is_task:
            adapt_export()
        return is_task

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
        self._timeouts_left = submission._timeout_countdown
        signal.signal(self._usr_sig(), _SignalHandler(self, paths, submission).checkpoint_once)

    def _requeue(self, countdown: int) -> None:
        """Ask for the next attempt. If that fails, the cluster still requeues a job that exits after its warning."""
        if _mark(_YIELDS).exists():
            return  # the cluster has begun the next attempt itself
        api = muster.api
        resume = api.RestartRequest.Resume(fresh_time=countdown < self._timeouts_left)
        try:
            with _own_client(timeout=_REQUEUE_SECONDS) as cluster:
                cluster.call(api.RestartRequest(world=muster.world(), all=True, resume=resume))
        except muster.Error as error:
            print(f"muster: cannot request a requeue, so the job is requeued only at its time limit: {error}", file=sys.stderr)


def _is_warned() -> bool:
    """Report whether the warning of the time limit is due. Without an answer, that is the likeliest origin of the signal."""
    try:
        world = _world()
    except muster.Error:
        return True
    left_ns = world.spec.time_limit_ns - world.time_used_ns
    return world.spec.time_limit_ns > 0 and left_ns <= world.spec.warn.before_ns + _CLOCK_SLACK_NS


def _stop_wants_checkpoint() -> bool:
    """Report whether the job will run again. Without an answer, a needless checkpoint is better than a missing one."""
    api = muster.api
    try:
        world = _world()
        if world.condition.status != api.STATUS_RESTARTING or world.first_cause.fault == api.Cause.FAULT_UNSPECIFIED:
            return False
        if world.first_cause.fault == api.Cause.FAULT_TIME_LIMIT:
            _mark(_AT_LIMIT).touch()
            return True
    except muster.Error as error:
        print(f"muster: cannot determine why the job is stopping: {error}", file=sys.stderr)
    _mark(_YIELDS).touch()
    return True


def _is_restarting() -> bool:
    try:
        return _world().condition.status == muster.api.STATUS_RESTARTING
    except muster.Error:
        return False


def _modified_ns(path: Path) -> int:
    return path.stat().st_mtime_ns if path.exists() else 0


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
            if number == checkpoint and muster.rank() == 0 and _is_warned():
                _mark(_AT_LIMIT).touch()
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
            print("muster: the function failed, or declined to be requeued, in an earlier attempt", file=sys.stderr)
            return EXIT_FINAL
        if muster.world_size() == 1:
            return 0
    paths.result_pickle.unlink(missing_ok=True)
    paths.folder.mkdir(parents=True, exist_ok=True)
    print(f"muster: the output is in {paths.stdout}", flush=True)
    submitted_ns = _modified_ns(paths.submitted_pickle)
    with paths.stdout.open("ab") as out, getattr(paths, errors).open("a+b") as err:
        task = subprocess.Popen([sys.executable, "-u", "-m", "submitit.core._submit", folder], stdout=out, stderr=err)
        if code := _supervise(task, signals, warning):  # the cause of the failure quotes these lines
            sys.stderr.buffer.write(os.pread(err.fileno(), _TAIL_BYTES, max(os.fstat(err.fileno()).st_size - _TAIL_BYTES, 0)))
    # Without a checkpoint, a failure must not wait for the cluster, or that of a peer could become the first cause.
    has_checkpoint = _modified_ns(paths.submitted_pickle) != submitted_ns
    if code and muster.rank() > 0 and has_checkpoint and _is_restarting():
        paths.result_pickle.unlink(missing_ok=True)  # the submitter must not take the loss of task 0 for a result
    return code


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
