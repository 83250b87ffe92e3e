"""Servers drop the fields that they do not know, so a request waits for a cluster that knows all of it.

The number of a field, or of the value of an enum, tells which rules it needs: 200 to 299 need version 2, and so on.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from . import api
from ._errors import Refused
from ._ulimits import drop_ulimits

# Sent with every call: the newest version of the rules whose requests this package can make.
METADATA = ("muster-version", "8")
_NUMBERS_PER_VERSION = 100
_JOB_RESTART_SINCE = 3
_IMAGE_LOGINS_SINCE = 5


def _drop_unasked(request: object, rules: int) -> bool:
    """Remove the fields that defaults lead to, unless some rules know them, and return whether there were any."""
    dropped = drop_ulimits(request, rules)
    if isinstance(request, api.SubmitJobRequest) and rules < _JOB_RESTART_SINCE and not request.keep_job_restart:
        for role in request.spec.roles:
            dropped |= role.HasField("job_restart")
            role.ClearField("job_restart")
    if isinstance(request, (api.UpsertWorldRequest, api.ChangeJobRequest)) and rules < _IMAGE_LOGINS_SINCE:
        dropped |= bool(request.image_logins)
        request.ClearField("image_logins")
    return dropped


def _versions(message: Any, path: str) -> Iterator[tuple[int, str]]:
    for field, value in message.ListFields():
        name = path + field.name
        yield field.number // _NUMBERS_PER_VERSION, name
        values = value if hasattr(value, "__len__") else [value]
        if field.message_type:
            for item in values:
                yield from _versions(item, name + ".")
        elif field.enum_type:
            yield from ((n // _NUMBERS_PER_VERSION, name) for n in values if n in field.enum_type.values_by_number)


def check(request: Any, call: Callable[[Any], Any]) -> None:
    """Return if the server behind call follows the rules that a request needs.

    Raise Refused if the cluster does not, and ConnectionError if another server may.
    """
    needed, field = max(_versions(request, ""), default=(0, ""))
    if needed <= 1 or (rules := call(api.FindLeaderRequest()).machine_version) >= needed:
        return
    if rules > 0 and _drop_unasked(request, rules):  # the status would wait for all nodes
        return check(request, call)
    status = call(api.StatusRequest())
    rules, requires = status.state.machine_version, f"the field {field} requires rules of version {needed}"
    if not status.HasField("leader") or rules == 0 or rules >= needed:
        raise ConnectionError(f"{requires}, which this server does not have yet")
    if _drop_unasked(request, rules):
        return check(request, call)
    remedy = "activate the new rules with 'muster cluster transfer-leader'"
    if len(status.nodes) == 1:
        remedy = "activate the new rules by restarting the server"
    if old := [node.name for node in status.nodes if node.machine_version < needed]:
        remedy = f"upgrade or start {', '.join(old)}, then {remedy}"
    raise Refused(f"{requires}, and the cluster follows version {rules}; {remedy}", api.REASON_UNSUPPORTED)
