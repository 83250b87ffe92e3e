"""Muster starts, supervises and stops fleets of ranked processes.

A program that Muster has started uses rank(), progress() and on_stop(). They need only the standard
library. join() makes any program a member of a world, and Client has the calls of operators.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from ._errors import (
    ConfigError, Denied, Ended, Error, EventsLost, NotFound, Refused, Timeout, Unavailable, Untrusted, UploadError, WorldEnded,
    ImageError,
)
from ._program import (
    attempt, generation, hosted, incarnation, local_rank, local_world_size, master, node_rank, phase, preempted, progress, rank, standby,
    world, world_size,
)
from ._stop import Stop, on_stop, stopping

if TYPE_CHECKING:
    from . import api
    from ._address import address
    from ._client import Client
    from ._handle import JobHandle
    from ._job import Job
    from ._job_set import JobSet
    from ._logs import LogLine
    from ._member import Member, join
    from ._requeue import requeue
    from ._settings import WorldSettings
else:
    _MODULES = {
        "Client": "._client", "Job": "._job", "LogLine": "._logs", "Member": "._member", "join": "._member", "WorldSettings": "._settings",
        "JobHandle": "._handle", "JobSet": "._job_set", "address": "._address", "requeue": "._requeue",
    }

    def __getattr__(name):
        """Import grpc only in programs that call a cluster."""
        if name == "api":
            return import_module(".api", __name__)
        if name in _MODULES:
            return getattr(import_module(_MODULES[name], __name__), name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


__all__ = [
    "attempt", "generation", "hosted", "incarnation", "local_rank", "local_world_size", "master", "node_rank", "rank", "world", "world_size",
    "phase", "preempted", "progress", "standby", "Stop", "on_stop", "stopping", "api", "Client", "Member", "join",
    "Job", "JobHandle", "JobSet", "LogLine", "address", "requeue", "ImageError", "UploadError", "WorldSettings",
    "ConfigError", "Denied", "Ended", "Error", "EventsLost", "NotFound", "Refused", "Timeout", "Unavailable", "Untrusted", "WorldEnded",
]
