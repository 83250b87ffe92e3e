"""The launcher that hydra/launcher=muster selects.

Hydra accepts launchers only from the namespace hydra_plugins, which other packages share. So this directory has no __init__.py.
Hydra executes this file in every program, and does so before it is in sys.modules. So it imports submitit only for a launch,
and its annotations are not strings, which dataclasses would look up there.
"""

import importlib.util
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

import omegaconf
from hydra.core.config_store import ConfigStore
from hydra.core.utils import JobReturn
from hydra.plugins.launcher import Launcher
from hydra.types import HydraContext, TaskFunction
from omegaconf import DictConfig, OmegaConf


@dataclass
class MusterLauncherConf:
    """The settings have the names and the defaults of Hydra's launcher for Slurm, except for the last three."""

    _target_: str = "hydra_plugins.muster_launcher.MusterLauncher"
    submitit_folder: str = "${hydra.sweep.dir}/.submitit/%j"
    name: str = "${hydra.job.name}"
    timeout_min: int = 60
    nodes: int = 1
    tasks_per_node: int = 1
    gpus_per_node: int | None = None
    cpus_per_task: int | None = None
    mem_gb: float | None = None
    stderr_to_stdout: bool = False
    array_parallelism: int = 256
    max_num_timeout: int = 0
    python: str | None = None
    # Further keywords of Client.submit.
    options: dict[str, Any] = field(default_factory=dict)
    # With an image, python is that of the image, by default its python3.
    image: str | None = None
    mounts: list[str] = field(default_factory=list)


# Older versions refuse "int | None", and the error would end every program of Hydra 1.1.
if not omegaconf.__version__.startswith(("2.0.", "2.1.")):
    ConfigStore.instance().store(group="hydra/launcher", name="muster", node=MusterLauncherConf, provider="muster")


class MusterLauncher(Launcher):
    """Runs each batch of a sweep as one array on the pool."""

    def __init__(self, **settings: Any) -> None:
        self.settings: Any = OmegaConf.to_container(OmegaConf.create(settings), resolve=True)

    def setup(self, *, hydra_context: HydraContext, task_function: TaskFunction, config: DictConfig) -> None:
        self.hydra_context = hydra_context
        self.task_function = task_function
        self.config = config

    def launch(self, job_overrides: Sequence[Sequence[str]], initial_job_idx: int) -> Sequence[JobReturn]:
        if not importlib.util.find_spec("submitit"):
            raise ImportError("cannot launch on Muster: this Python lacks submitit; install submitit 1.5 or later")
        from muster._hydra import Application, launch

        application = Application(self.hydra_context, self.task_function, self.config)
        return launch(application, self.settings, job_overrides, initial_job_idx)
