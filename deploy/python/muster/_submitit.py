"""The plugin for submitit, on the side of the submitter.

submitit loads it in every program, also for Slurm. So it imports grpc only when it calls a cluster.
The id of a job is its name, and that of a task in an array is NAME_INDEX.
"""

from __future__ import annotations

import os
import shlex
import shutil
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from submitit.core import core, logger, utils

import muster

from . import _unix_login
from ._input import config_path
from ._submitit_task import EXIT_FINAL, MusterJobEnvironment

# The defaults are those that submitit has for Slurm.
_TIMEOUT_MIN, _CHECKPOINT_SECONDS = 5, 90
_STATES = {"LIVE": "RUNNING", "UNHEALTHY": "RUNNING", "RESTARTING": "REQUEUED", "STOPPING": "COMPLETING", "STOPPED": "CANCELLED"}


def _info(status: int) -> dict[str, str]:
    """Return a status in the words of Slurm. submitit takes each word that it does not know for an end."""
    name = muster.api.Status.Name(status).removeprefix("STATUS_")
    return {"State": name if name in ("COMPLETED", "FAILED") else _STATES.get(name, "PENDING")}


def _read(cluster: muster.Client, name: str, ids: list[str]) -> dict[str, dict[str, str]]:
    """Return the states of a job, or of the tasks of an array."""
    api = muster.api
    try:
        job = cluster.call(api.FindJobRequest(name=name)).job
    except muster.NotFound:
        return dict.fromkeys(ids, {"State": "DELETED"})
    if job.kind != api.JobSummary.KIND_ARRAY or job.only_history:
        return dict.fromkeys(ids, _info(job.status))
    statuses = {task.index: task.status for task in cluster.job(name).tasks()}
    for page in cluster._pages(api.ViewRequest(job=name, omit_procs=True)):  # a task is Live even while its world waits
        statuses |= {world.replica.number: world.condition.status for world in page.worlds}
    return {f"{name}_{index}": _info(status) for index, status in statuses.items()}


class MusterInfoWatcher(core.InfoWatcher):
    def get_state(self, job_id: str, mode: str = "standard") -> str:
        return str(self.get_info(job_id, mode).get("State", "UNKNOWN"))

    def update(self) -> None:
        """Read all unfinished jobs. During an outage, they keep their last states."""
        unfinished = self._registered - self._finished
        if not unfinished:
            return
        by_name: dict[str, list[str]] = {}
        for job_id in unfinished:
            by_name.setdefault(job_id.partition("_")[0], []).append(job_id)
        self._num_calls += 1
        try:
            with muster.Client(timeout=5) as cluster:
                for name, ids in by_name.items():
                    self._info_dict.update(_read(cluster, name, ids))
        except muster.Error as error:
            logger.warning(f"job states may be out of date: {error}")
        self._last_status_check = time.time()
        self._finished.update(job_id for job_id in unfinished if self.is_done(job_id, mode="cache"))


class MusterJob(core.Job[Any]):
    watcher = MusterInfoWatcher(delay_s=10)

    @property
    def name_in_muster(self) -> str:
        """Return the name that Muster's commands take for this job or task."""
        return str(self.job_id).replace("_", "-")

    def _interrupt(self, timeout: bool = False) -> None:
        """Send the checkpoint signal, with which submitit's examples try a requeue. As under Slurm, the task guesses the reason."""
        with muster.Client() as cluster:
            cluster.signal(self.name_in_muster, MusterJobEnvironment._usr_sig())

    def cancel(self, check: bool = True) -> None:
        """Stop the job or task, without a checkpoint."""
        try:
            with muster.Client() as cluster:
                cluster.find_job(self.name_in_muster).cancel()
        except muster.Error:
            if check:
                raise

    def exception(self) -> Any:
        """Prefer the exception of a task to the missing results of its peers, which Muster has stopped."""
        self.wait()
        errors = (task.exception() for task in self._sub_jobs if task.paths.result_pickle.exists())
        return next(filter(None, errors), None) or super().exception()

    def results(self) -> Any:
        if self._sub_jobs and (error := self.exception()):
            raise error
        return super().results()

    def _get_outcome_and_result(self) -> Any:
        """submitit points to its logs, which lack causes such as a failed start or a limit of memory."""
        try:
            return super()._get_outcome_and_result()
        except utils.UncompletedJobError as error:
            raise utils.UncompletedJobError(f"{error}\nFor the cause, see 'muster explain {self.name_in_muster}'") from None


def _python_command(python: str) -> list[str]:
    """Return the words that start Python. As for Slurm, a text that is not a path is a command for a shell."""
    if os.path.isfile(python) or shlex.quote(python) == python:
        return [python]
    return ["/bin/sh", "-c", f'exec {python} "$@"', "sh"]


class MusterExecutor(core.Executor):
    """Runs functions on a pool whose hosts share folder and this Python with you.

    It takes submitit's common parameters, and options: a dict with further keywords of Client.submit.
    max_num_timeout is how often a function with a checkpoint method queues again at its time limit.
    python is a path, or a command such as "apptainer exec image.sif python"; by default this Python.
    image and mounts are those of Client.submit, and folder is mounted too. python is then that of the image, by default
    its python3. It needs submitit, this package, and the version of this Python, since it unpickles the function.
    """

    job_class = MusterJob

    def __init__(
        self,
        folder: str | Path,
        max_num_timeout: int = 3,
        python: str | Path | None = None,
        image: str | Path | None = None,
        mounts: Sequence[str | Path] | None = None,
    ) -> None:
        super().__init__(folder)
        self.max_num_timeout = max_num_timeout
        self.python = str(python or (sys.executable if image is None else "python3"))
        self.image = image
        self.mounts = mounts

    @classmethod
    def affinity(cls) -> int:
        """Outrank the local executor if Slurm is absent, and the user has a credential. The pass of a rank cannot submit."""
        token = os.environ.get("MUSTER_TOKEN")
        try:
            may_submit = os.environ.get("MUSTER_TOKEN_FILE") or ("mt1-" in token if token else os.path.getsize(config_path("logins")))
        except OSError:
            may_submit = False
        may_submit = may_submit or (not token and _unix_login.is_offered())
        return 2 if may_submit and not shutil.which("srun") else -1

    @classmethod
    def _valid_parameters(cls) -> set[str]:
        # AutoExecutor gives a parameter without a prefix to the last executor that has it. So a name such as "time" here
        # would silently take that parameter from the users of Slurm.
        return {*core.EquivalenceDict.__annotations__, "stderr_to_stdout", "options"}

    def _keywords(self, jobs: int) -> dict[str, Any]:
        """Return the keywords of Client.submit. submitit counts GPUs and memory by node, and Muster by rank."""
        from ._submit import name_of

        given = self.parameters
        nodes, tasks, gpus = given.get("nodes", 1), max(given.get("tasks_per_node", 1), 1), given.get("gpus_per_node")
        seconds, options = given.get("timeout_min", _TIMEOUT_MIN) * 60, dict(given.get("options", {}))
        if gpus and gpus % tasks:
            raise ValueError(f"cannot use gpus_per_node: {tasks} tasks cannot share {gpus} GPUs evenly; give a multiple of tasks_per_node")
        fixed = {
            "name": name_of([given.get("name", "submitit").replace("_", "-").replace("/", "-")]) + "-%j",
            "procs": nodes * tasks,
            "procs_per_host": tasks,
            "time": seconds,
            "requeue_at_limit": self.max_num_timeout,
            "array": range(jobs) if jobs > 1 else None,
            "give_up_on": EXIT_FINAL,
            "restart": "all",  # after a drain or the loss of a host
            "stop_signal": None,
            "signal_to": None,
        }
        if taken := options.keys() & fixed.keys():
            raise ValueError(f"cannot use {min(taken)} in muster_options: the executor sets it; use submitit's common parameters")
        if taken := options.keys() & {"image", "mounts"}:
            raise ValueError(f"cannot use {min(taken)} in muster_options: give it to the executor or the launcher itself, like python")
        if jobs == 1:
            options |= {"at_once": None, "max_failed": None}
        defaults = {
            "gpus": gpus and gpus // tasks,
            "cpus": given.get("cpus_per_task"),
            "memory": int(given.get("mem_gb", 0) * 2**30 / tasks) or None,
            "distinct_hosts": nodes > 1,
            "warn": (MusterJobEnvironment.USR_SIG, min(_CHECKPOINT_SECONDS, seconds / 2)),
            "grace": _CHECKPOINT_SECONDS,
            "max_restarts": 0,
        }
        return defaults | options | fixed | self._image_keywords()

    def _image_keywords(self) -> dict[str, Any]:
        from ._image import mount_items

        # Tasks read their functions from the folder, and write their results there.
        folder = [] if self.image is None else [utils.JobPaths.get_first_id_independent_folder(self.folder)]
        return {"image": self.image, "mounts": folder + mount_items(self.mounts)}

    def _internal_process_submissions(self, delayed_submissions: Sequence[utils.DelayedSubmission]) -> list[MusterJob]:
        keywords = self._keywords(len(delayed_submissions))
        if "%a" in str(self.folder) and not keywords["array"]:
            raise ValueError("cannot submit: the folder has %a, and a single job has no index; use %j")
        errors = "stdout" if self.parameters.get("stderr_to_stdout") else "stderr"
        command = [*_python_command(self.python), "-m", "muster._submitit_task", str(self.folder), errors, MusterJobEnvironment.USR_SIG]
        parent = utils.JobPaths.get_first_id_independent_folder(self.folder)
        parent.mkdir(parents=True, exist_ok=True)
        # Pickling may fail or take long, so it comes first. The tasks wait for the final names, which have the job's id.
        with tempfile.TemporaryDirectory(dir=parent) as staging, muster.Client() as cluster:
            for index, delayed in enumerate(delayed_submissions):
                delayed.set_timeout(keywords["time"] // 60, self.max_num_timeout)
                delayed.dump(Path(staging, str(index)))
            submitted = cluster.submit(command, **keywords)
            ids = [f"{submitted.name}_{index}" for index in keywords["array"] or ()] or [submitted.name]
            try:
                jobs = [MusterJob(self.folder, job_id, range(keywords["procs"])) for job_id in ids]
                for index, job in enumerate(jobs):
                    if job.paths.submitted_pickle.exists():  # its old result would count as the new one
                        raise FileExistsError(f"cannot submit: {parent} has files from another job {job.job_id}; use an empty folder")
                    job.paths.move_temporary_file(Path(staging, str(index)), "submitted_pickle")
            except BaseException:
                submitted.cancel(reason="its submission has failed")
                raise
        return jobs
