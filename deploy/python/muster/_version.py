"""Servers drop the fields that they do not know, so a request waits for a cluster that knows all of it.

The number of a field, or of the value of an enum, tells which rules it needs: 800 to 899 need version 8, and so on.
Each request needs at least the rules of the oldest supported release. transport/client/version_refusal.go has the same cases.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

import grpc

from . import api
from ._errors import Refused

# Sent with every call: the newest version of the rules whose requests this package can make.
METADATA = ("muster-version", "8")
OLDEST, _OLDEST_RELEASE = 7, "v1.6.0"
_NUMBERS_PER_VERSION = 100
# These work with every release, since operators need them to upgrade a cluster.
_FOR_UPGRADES = {name + "Request" for name in ("FindLeader", "Status", "RejoinNode", "RemoveNode", "TransferLeader", "Take")}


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


def check(request: Any, known: int, call: Callable[[Any], Any]) -> int:
    """Return the rules of the server behind call if it may get a request. known are those that it has reported before.

    Raise Refused if the cluster is too old, and ConnectionError if another server or a later attempt may succeed.
    """
    needed, field = max(_versions(request, ""), default=(0, ""))
    if needed <= 1 and type(request).__name__ in _FOR_UPGRADES:
        return known
    requires = f"the field {field} requires rules of version {needed}"
    if needed <= OLDEST:
        needed, requires = OLDEST, f"this program requires the rules of {_OLDEST_RELEASE} (version {OLDEST})"
    if known >= needed:
        return known
    found: api.FindLeaderResponse = call(api.FindLeaderRequest())
    if found.machine_version >= needed:
        return found.machine_version
    with contextlib.suppress(grpc.RpcError):  # a server that lags may refuse a valid credential
        if found.machine_version < OLDEST and _answers_for_itself(call(api.StatusRequest(local=True)), found.leader, needed):
            return found.machine_version
        status = call(api.StatusRequest())
        if _is_too_old(status, needed):
            why = f"{requires}, and the cluster follows version {status.state.machine_version}"
            raise Refused(f"the cluster is too old: {why}; {_remedy(status, needed)}", api.REASON_UNSUPPORTED)
    raise ConnectionError(f"{requires}, which this server does not follow yet")


def _is_new_binary(node: api.NodeStatus, needed: int) -> bool:
    """Report whether a node refuses requests under older rules with its own reason, and moves to its own rules by itself."""
    return node.machine_version > OLDEST and node.machine_version >= needed


def _answers_for_itself(own: api.StatusResponse, leader: api.LeaderHint, needed: int) -> bool:
    """Report whether a server has a new binary, and no other leader to forward to."""
    return any(_is_new_binary(node, needed) and leader.node in ("", node.name) for node in own.nodes)


def _is_too_old(status: api.StatusResponse, needed: int) -> bool:
    """Report whether a cluster needs an operator. A server that starts or lags also reports older rules."""
    for node in status.nodes:
        if node.term_published and node.name == status.leader.node:  # only then is the state that of the leader
            rules = status.state.machine_version
            moves_by_itself = rules < OLDEST and _is_new_binary(node, needed)
            return rules < needed and not moves_by_itself
    return 0 < max((node.machine_version for node in status.nodes), default=0) < OLDEST


def _remedy(status: api.StatusResponse, needed: int) -> str:
    steps = []
    if silent := [node.name for node in status.nodes if node.machine_version == 0]:
        steps.append(f"start {', '.join(silent)}")
    if old := [node.name for node in status.nodes if 0 < node.machine_version < needed]:
        # A rolling upgrade cannot skip that release.
        target = f" to {_OLDEST_RELEASE}" if status.state.machine_version < OLDEST else ""
        steps.append(f"upgrade {', '.join(old)}{target}")
    how = "by restarting the server" if len(status.nodes) == 1 else "with 'muster cluster transfer-leader'"
    return ", then ".join([*steps, f"activate the new rules {how}"])
