"""The update of a world whose cluster follows rules of version 1, which cannot merge."""

from __future__ import annotations

from . import api
from ._errors import Refused


def without_merge(request: api.RestartRequest, world: api.WorldView) -> tuple[api.RestartRequest, list[str]]:
    """Return a request with the whole new program, and the secret variables that it drops, since no answer has their values."""
    have, changes = world.spec.exec, request.exec
    if not have.program:
        raise Refused(f"cannot update {request.world}: it has no program", api.REASON_CONTRADICTS)
    if unknown := set(request.unset_variables) - _names(have):
        raise Refused(f"cannot update {request.world}: it has no variable {min(unknown)!r} to remove", api.REASON_CONTRADICTS)
    gone = _names(changes) | set(request.unset_variables)
    whole = api.RestartRequest(world=request.world, all=True, generation=world.generation, exec=have)
    for field in ["variables", "secrets", *request.reset_fields, *(["args"] if changes.program else [])]:
        whole.exec.ClearField(field)
    whole.exec.variables.extend(variable for variable in have.variables if variable.key not in gone)
    whole.exec.MergeFrom(changes)
    return whole, [secret.name for secret in have.secrets if secret.name not in gone]


def _names(program: api.Exec) -> set[str]:
    return {variable.key for variable in program.variables} | {secret.name for secret in program.secrets}
