"""The address of another role, for a program that runs in a job."""

from __future__ import annotations

import os

from ._client import Client
from ._errors import ConfigError
from ._job_set import role_address
from ._resources import Span


def address(role: str, replica: int = 0, *, port: bool = False, timeout: Span | None = None) -> str:
    """Wait until a replica of this program's job runs, and return the address of its rank 0.

    With port, return ADDRESS:PORT, with the MASTER_PORT of the replica. A restart may move the replica, so ask
    again when a connection breaks. Raise Refused if it will never run again, or Timeout.
    """
    if not (job := os.environ.get("MUSTER_JOB")):
        raise ConfigError("cannot find the address: this program is not part of a job; use Client.job(name).address(role)")
    with Client() as client:
        return role_address(client, job, role, replica, port, timeout)
