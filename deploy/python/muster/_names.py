"""The meaning of a name for the methods of Client that take a world.

Such a method first treats the name as that of a world. Only if the cluster knows none does it look for a job or a number.
A job of one world, such as one with after, stands for that world.
"""

from __future__ import annotations

import getpass
import os
import re
from collections.abc import Callable
from typing import TypeVar

from . import api
from ._caller import Caller
from ._errors import NotFound, Refused
from ._handle import ENDED
from ._input import text

_R = TypeVar("_R")
_LISTED_WORLDS = 6
_NUMBER = re.compile("[0-9]+(_[0-9]+)?")
_OUT_OF_REACH = (api.REASON_NOT_FOUND, api.REASON_WORLD_ENDED, api.REASON_WORLD_STOPPING)


def add_submitter(request: api.UpsertWorldRequest | api.SubmitJobRequest) -> None:
    """Add the Unix name by which scancel tells people apart who share the cluster's secret."""
    try:
        name = os.environ.get("USER") or getpass.getuser()
    except (KeyError, OSError):  # the account has no name
        name = str(os.getuid())
    request.submitter = name.encode(errors="replace").decode()


def look_up(client: Caller, name: str, generation: int = 0) -> api.FindJobResponse:
    """Return what a name or a number means. A task has a number of its own, and one such as 42_7."""
    if not _NUMBER.fullmatch(name):
        return client.call(api.FindJobRequest(name=name, generation=generation))
    number, _, index = name.partition("_")
    if index:
        array = client.call(api.FindJobRequest(name=number, generation=generation or int(number))).job
        return client.call(api.FindJobRequest(name=f"{array.job}-{index}", generation=array.generation))
    return client.call(api.FindJobRequest(name=name, generation=generation, with_tasks=True))


def full_name(client: Caller, given: str | int) -> str:
    """Return a name, or the name that has a number. The number of an earlier run is refused, since the name means another."""
    name = str(given) if isinstance(given, int) else text("world", given)
    if not isinstance(name, str) or not _NUMBER.fullmatch(name):
        return name
    meant = look_up(client, name)
    name = meant.part.world or meant.job.job
    if meant.job.generation < find(client, name).job.generation:
        advice = f"use the job name for the latest run, or use find_job({given})"
        raise Refused(f"{given} is an earlier run of job {name}, which has ended; {advice}", api.REASON_CONTRADICTS)
    return name


def job_of(client: Caller, name: str) -> api.JobView | None:
    """Return the array or the job of roles with a name, if there is one."""
    try:
        return next(iter(client.call(api.JobsRequest(job=name)).jobs), None) if name else None
    except Refused:
        return None


def find(client: Caller, name: str) -> api.FindJobResponse:
    """Return the job, task or replica with a name. The answer is empty if there is none."""
    try:
        return client.call(api.FindJobRequest(name=name))
    except Refused:
        return api.FindJobResponse()


def is_worldless(found: api.FindJobResponse) -> bool:
    """Report whether it is a task or a replica that has no world now, or a job of which only the history is left."""
    return found.job.only_history or (found.HasField("part") and not found.part.generation)


def stand_in(client: Caller, name: str) -> api.WorldView | None:
    """Return the status of a job, or of a task without a world, in the form of a world."""
    if job := job_of(client, name):
        return api.WorldView(world=name, generation=job.generation, condition=job.condition, first_cause=job.first_cause)
    found = find(client, name)
    if is_worldless(found) and found.HasField("part"):
        return api.WorldView(world=name, condition=api.Condition(status=found.part.status, reason="it is not running"))
    return None


def worlds_of(job: api.JobView) -> list[api.ReplicaView]:
    return [world for role in job.roles for world in role.worlds]


def has_one_world(job: api.JobView) -> bool:
    return not job.is_array and [role.replicas for role in job.roles] == [1]


def only_world(job: api.JobView) -> str:
    """Return the world that a job stands for. The error for a job of several worlds lists them."""
    names = [world.world for world in worlds_of(job)]
    if not has_one_world(job):
        form = "INDEX" if job.is_array else "ROLE-REPLICA"
        listed = ", ".join(names[:_LISTED_WORLDS] + ["..."] * (len(names) > _LISTED_WORLDS)) or "none"
        advice = f"name one of them, as {job.job}-{form}; it now has {listed}"
        raise Refused(f"job {job.job} has several worlds: {advice}", api.REASON_CONTRADICTS)
    if not names:
        raise NotFound(f"job {job.job} is not running; see 'muster explain {job.job}'", api.REASON_NOT_FOUND)
    return names[0]


def on_world(
    client: Caller,
    given: str | int,
    call: Callable[[str], _R],
    on_job: Callable[[api.JobView], _R] | None = None,
) -> _R:
    """Return the result of call for the world that a name means, or that of on_job for a job."""
    name = full_name(client, given)
    tried = 0
    while True:
        try:
            return call(name)
        except NotFound:
            if job := job_of(client, name):
                break
            found = find(client, name)
            if is_worldless(found):
                status = found.part.status if found.HasField("part") else found.job.status
                why = "it has ended, and only its outcome is stored" if status in ENDED else "it waits for its turn"
                raise NotFound(f"{name} has no world: {why}; use find_job({name!r})", api.REASON_NOT_FOUND) from None
            if found.part.generation <= tried:
                raise
            tried = found.part.generation  # The task may have got this world since the call.
    return on_job(job) if on_job else call(only_world(job))


def on_started_worlds(job: api.JobView, call: Callable[[str], _R]) -> list[_R]:
    """Return the results of call for the worlds of a job that have started and not ended. There is at least one."""
    if has_one_world(job):
        return [call(only_world(job))]
    results = []
    for world in worlds_of(job):
        if world.status in ENDED or world.status == api.STATUS_PENDING:
            continue
        try:
            results.append(call(world.world))
        except Refused as refused:
            if refused.reason not in _OUT_OF_REACH:  # otherwise it has ended since the listing
                raise
    if not results:
        raise NotFound(f"job {job.job} has no running worlds; see 'muster explain {job.job}'", api.REASON_NOT_FOUND)
    return results
