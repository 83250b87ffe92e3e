"""The work of Hydra's launcher, which hydra_plugins/muster_launcher.py declares. Each run of a sweep is a function of submitit."""

from __future__ import annotations

import copy
import logging
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import submitit
from hydra.core.singleton import Singleton
from hydra.core.utils import JobReturn, JobStatus, filter_overrides, run_job, setup_globals
from hydra.types import HydraContext, TaskFunction
from omegaconf import DictConfig, open_dict
from submitit.core.utils import UncompletedJobError

from ._submitit import MusterExecutor, MusterJob

_log = logging.getLogger(__name__)


class Application(submitit.helpers.Checkpointable):
    """A program of Hydra as a task calls it. A requeue calls it again with the same overrides."""

    def __init__(self, context: HydraContext, function: TaskFunction, config: DictConfig) -> None:
        self.context = context
        self.function = function
        self.config = config
        self.singletons = Singleton.get_state()  # the program's structured configs and resolvers

    def __call__(self, overrides: list[str], number: int) -> JobReturn:
        Singleton.set_state(copy.deepcopy(self.singletons))  # it adds Hydra's plugins, which no checkpoint can hold
        setup_globals()
        config = self.context.config_loader.load_sweep_config(self.config, overrides)
        with open_dict(config.hydra.job) as job:
            job.id = submitit.JobEnvironment().job_id
            job.num = number
        returned = run_job(
            hydra_context=self.context,
            task_function=self.function,
            config=config,
            job_dir_key="hydra.sweep.dir",
            job_subdir_key="hydra.sweep.subdir",
        )
        # Hydra has caught the exception of a failed run. This raises it, so that the job fails too, and its other ranks stop.
        _ = returned.return_value
        return returned


def launch(application: Application, settings: dict[str, Any], batch: Sequence[Sequence[str]], first: int) -> list[JobReturn]:
    """Submit a batch of runs, whose numbers begin with first, and wait for all of them."""
    overrides = [list(words) for words in batch]
    numbers = range(first, first + len(batch))
    jobs = _executor(settings, Path(application.config.hydra.sweep.dir)).map_array(application, overrides, numbers)
    _log.info("Launching %d runs on Muster, with their output in %s", len(jobs), application.config.hydra.sweep.dir)
    for number, words, job in zip(numbers, overrides, jobs, strict=True):
        _log.info("\t#%d : %s (job %s)", number, " ".join(filter_overrides(words)), job.name_in_muster)
    return [_outcome(job, words) for job, words in zip(jobs, overrides, strict=True)]


def _executor(settings: dict[str, Any], sweep_dir: Path) -> MusterExecutor:
    given = {name: value for name, value in settings.items() if value is not None}
    if "image" in given:  # results in a directory of the image would be lost
        sweep_dir.mkdir(parents=True, exist_ok=True)
        given["mounts"] = [sweep_dir, *given["mounts"]]
    software = {name: given.pop(name, None) for name in ("python", "image", "mounts")}
    executor = MusterExecutor(given.pop("submitit_folder"), given.pop("max_num_timeout"), **software)
    given["options"] = {"at_once": given.pop("array_parallelism"), **given["options"]}
    if unknown := given.keys() - executor._valid_parameters():
        raise ValueError(f"cannot use hydra.launcher.{min(unknown)}: there is no such setting; put submit() keywords under options")
    executor.update_parameters(**given)
    return executor


def _outcome(job: MusterJob, overrides: list[str]) -> JobReturn:
    """Return the result of rank 0. A failure is a result too, since the sweeper decides whether the sweep goes on."""
    try:
        return job.results()[0]
    except UncompletedJobError as error:  # FailedJobError is one, too
        return JobReturn(overrides=overrides, status=JobStatus.FAILED, _return_value=error)
