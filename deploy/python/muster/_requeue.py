"""A program's request to queue its own job again."""

from __future__ import annotations

import os

from . import api
from ._client import Client
from ._errors import ConfigError
from ._program import hosted, world


def requeue(*, hold: bool = False) -> None:
    """Queue this program's job or task again, with a fresh time limit. The job needs requeue=True or --requeue.

    Save first, and call it in one rank. It returns before the ranks get their stop signal. With hold, the job
    stays out of the queue until it is released.
    """
    if not hosted():
        raise ConfigError("cannot requeue: this program is not part of a job; use Client.find_job(name).requeue()")
    with Client(token=os.environ.get("MUSTER_TOKEN", "")) as client:
        client.call(api.RestartRequest(world=world(), all=True, requeue=True, hold=api.Hold() if hold else None))
