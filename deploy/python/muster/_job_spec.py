"""The keys of a job file as a mapping, and the request that they make."""

from __future__ import annotations

import warnings
from collections.abc import Mapping
from typing import Any, cast

from . import api
from ._array import to_array
from ._begin import add_deferral
from ._environment import export_items, exported
from ._image import image_stem, mount_items
from ._input import StrPath, text
from ._script import move_script_to_job
from ._settings import SubmitSettings, from_text, to_words
from ._shell import shell_command
from ._submit import PRIVATE_NAME, name_of, place_number, submit_request, to_count
from ._ulimits import add_ulimits

_ONLY_ROLE = "main"
# The length of a name before its number. It leaves room for the names of the worlds.
_MAX_PREFIX = 24
_DEPENDENCIES = "after", "after_any", "after_failure", "after_start"
# These keys are no defaults for roles. The key "after" of a role has another meaning.
_OF_JOB = (
    *_DEPENDENCIES, "after_namesakes", "array", "at_once", "begin", "export", "hold", "max_failed", "name", "primary", "private",
    "replace", "roles",
)  # fmt: skip
# A role adds to the items of these defaults.
_PAIRS, _NAMES = ("env", "labels", "on"), ("needs", "secret_env")
# These keys of job files have other keywords.
_PLURALS = {"label": "labels", "mount": "mounts"}
# A key replaces this default besides its own.
_DISPLACED = {"procs": "shape", "shape": "procs", "gpus": "devices", "devices": "gpus"}
_OF_RESTART = "backoff", "give_up_on", "max_restarts", "on_hang", "requeue", "restart_window", "standby"
_OF_POLICY = {"backoff", "give_up_on", "restart_window"}
_UNTIL = {"live": api.RoleCondition.UNTIL_LIVE, "completed": api.RoleCondition.UNTIL_COMPLETED}


def job_request(job: Mapping[str, Any], overrides: Mapping[str, Any]) -> tuple[api.SubmitJobRequest, list[StrPath | None]]:
    """Return the request that `muster submit -f` sends, without its uploads, and the directory to upload for each role."""
    top = _over(_keys("the job", overrides), _over(_keys("the job", job), {}))
    if top.get("replace") and "name" not in top:
        raise ValueError("cannot use replace: it needs a name, because an unnamed job gets a new name each time")
    for key in "at_once", "max_failed":
        if key in top and "array" not in top:
            raise ValueError(f"cannot use {key}: it needs an array")
    roles = top.get("roles", {_ONLY_ROLE: {}})
    if not isinstance(roles, Mapping) or not roles:
        raise ValueError("cannot use roles: give a mapping from names to roles, such as {'trainer': {'command': 'python3 train.py'}}")
    spec = api.JobSpec(primary=_names("primary", top.get("primary", ())), after_namesakes=top.get("after_namesakes"))
    if "array" in top:
        spec.array.CopyFrom(to_array(top["array"], top.get("at_once")))
        spec.array.max_failed = to_count("max_failed", top.get("max_failed"))
    for key in _DEPENDENCIES:
        for name in sorted(set(_names(key, top.get(key, ())))):
            spec.after.append(
                api.Dependency(name=name, any_end=key == "after_any", only_failure=key == "after_failure", on_start=key == "after_start")
            )
    defaults = {key: value for key, value in top.items() if key not in _OF_JOB}
    uploads = []
    for name, given in roles.items():
        try:
            values = _over(_keys("the role", given or {}), defaults)
            uploads.append(values.pop("upload", None))
            spec.roles.append(_role(text("roles", name), values, uploads[-1]))
            if top.get("private"):
                spec.roles[-1].world.private = True
        except (TypeError, ValueError) as error:
            if "roles" in top:
                error.args = (f"role {name!r:.80}: {error}",)
            raise
    spec.job = text("name", top["name"]) if "name" in top else PRIVATE_NAME if spec.roles[0].world.private else _default_name(top)
    # A variable that one role overrides is still there for the others.
    overriding = spec.roles[0].world.exec if len(roles) == 1 else api.Exec()
    export = top.get("export")
    if isinstance(export, Mapping):
        export = [f"{name}={value}" for name, value in _pairs("export", export).items()]
    items = export_items(export)
    add_ulimits((role.world for role in spec.roles), items)
    if (environment := exported(items, overriding)) is not None:
        spec.environment.CopyFrom(environment)
    move_script_to_job(spec)
    request = api.SubmitJobRequest(spec=spec, numbered="name" not in top, replace_ended=top.get("replace"))
    request.spec.job = place_number(request, spec.job)
    add_deferral(request, top.get("hold"), top.get("begin"))
    _warn_of_late_roles(spec)
    return request, uploads


def _warn_of_late_roles(spec: api.JobSpec) -> None:
    completed = {role.name: {c.role for c in role.after if c.until == _UNTIL["completed"]} for role in spec.roles}
    for role in list(spec.roles) * len(spec.roles):  # each pass follows all chains one step further
        completed[role.name].update(*(completed.get(c.role, ()) for c in role.after))
    for name, before in completed.items():
        if spec.primary and before.issuperset(spec.primary):
            why = "it waits until all primary roles have completed, which ends the job"
            warnings.warn(f"role {name} can never start: {why}; add it to primary", RuntimeWarning, stacklevel=4)


def _default_name(top: Mapping[str, Any]) -> str:
    command = top.get("command")
    if not command and "image" in top and "roles" not in top:
        command = [image_stem(top["image"])]
    return name_of(_command(command))[:_MAX_PREFIX] if command and not isinstance(command, str) else "job"


def _keys(subject: str, given: Mapping[Any, Any]) -> dict[str, Any]:
    """Return values by their keywords. Keys may be spelled as in a job file."""
    if not isinstance(given, Mapping):
        raise TypeError(f"cannot use {subject}: it is not a mapping; give one with the keys of a job file")
    values: dict[str, Any] = {}
    for key, value in given.items():
        if str(key).startswith("x-") or key == "$schema":  # these hold anchors, or are for editors
            continue
        keyword = "on" if key is True else str(key).replace("-", "_")  # PyYAML reads on as True
        keyword = _PLURALS.get(keyword, keyword)
        if keyword in values:
            raise ValueError(f"cannot use {keyword}: it is given twice; remove one spelling")
        values[keyword] = _pairs(keyword, value) if keyword in _PAIRS and value is not None else value
    return from_text(values)


def _pairs(keyword: str, given: Any) -> dict[str, StrPath]:
    """Accept a mapping, or NAME=value alone or in a list."""
    if isinstance(given, Mapping):
        return {name: _word(value) for name, value in given.items()}
    items = [str(item).partition("=") for item in ([given] if isinstance(given, str) else given)]
    if not all(has_value for _, has_value, _ in items):
        raise ValueError(f"cannot use {keyword}: an item has no value; give a mapping, or a list of NAME=value")
    return {name: value for name, _, value in items}


def _word(value: Any) -> StrPath:
    """Accept a number where text is expected. The spelling of a boolean is lost, so it is refused."""
    if value is None or isinstance(value, bool):
        raise TypeError(f"cannot use {value} as text: give a string; in YAML, put it in quotation marks")
    return str(value) if isinstance(value, (int, float)) else cast(StrPath, value)


def _names(keyword: str, given: Any) -> list[str]:
    """Accept a name, names with commas, a submitted job, or a list of names and jobs."""
    if isinstance(given, str):
        given = given.replace(",", " ").split()
    return [text(keyword, getattr(item, "name", item)) for item in ([given] if hasattr(given, "name") else given)]


def _over(values: Mapping[str, Any], defaults: Mapping[str, Any]) -> dict[str, Any]:
    """Return values together with the defaults that they do not override. None removes a default."""
    dropped = {_DISPLACED.get(key) for key, value in values.items() if value is not None}
    if values.get("restart", "") in ("never", None):
        restarts_job = values.get("on_failure", defaults.get("on_failure")) == "restart-job"
        dropped |= {key for key in _OF_RESTART if key in ("standby", "requeue") or not restarts_job}
    if values.get("image", "") is None:
        dropped |= {"mounts", "writable"}
    merged = {key: value for key, value in defaults.items() if key not in dropped} | dict(values)
    for key in values.keys() & defaults.keys():
        if isinstance(values[key], Mapping) and isinstance(defaults[key], Mapping) and key in (*_PAIRS, *_NAMES):
            merged[key] = {**defaults[key], **values[key]}
        elif key == "mounts" and values[key] is not None:
            merged[key] = mount_items(defaults[key]) + mount_items(values[key])
        elif key in _NAMES and values[key] is not None:
            merged[key] = _merge_names(key, defaults[key], values[key])
    return {key: value for key, value in merged.items() if value is not None}


def _merge_names(keyword: str, first: Any, second: Any) -> list[str]:
    if isinstance(first, Mapping) or isinstance(second, Mapping):
        raise TypeError(f"cannot use {keyword}: its default has a different type; give two mappings, or two lists")
    return list(dict.fromkeys(_names(keyword, first) + _names(keyword, second)))


def _role(name: str, values: dict[str, Any], upload: StrPath | None) -> api.RoleSpec:
    role = api.RoleSpec(name=name, replicas=values.get("replicas"), min_replicas=values.pop("min_replicas", None))
    if values.pop("replicas", 1) < 1:
        raise ValueError("cannot use replicas: give at least 1")
    role.after.extend(_conditions(values.pop("after", {})))
    if misplaced := sorted(values.keys() & set(_OF_JOB)):
        raise ValueError(f"cannot use {misplaced[0]}: it applies to the whole job; move it to the top level")
    only_job = False  # the keys of restarts describe those of the job alone
    if values.get("on_failure") == "restart-job":
        del values["on_failure"]
        role.job_restarts = values.get("max_restarts", 3)
        if values.get("requeue") and "restart" not in values:  # the number is that of the job
            values.pop("max_restarts", None)
        if only_job := values.get("restart", "never") == "never" and not values.get("standby") and not values.get("requeue"):
            values["restart"] = "all"
    command = _command(values.pop("command", ()))
    request = submit_request(command, None, upload, "NONE", cast(SubmitSettings, values))  # the job has the environment
    request.spec.ClearField("world")
    if only_job:
        if role.job_restarts == 0 or values.keys() & _OF_POLICY:
            role.job_restart.CopyFrom(request.spec.restart)
            role.job_restart.ClearField("ranks")
            role.job_restart.ClearField("max_restarts")
        request.spec.ClearField("restart")
        if (given := values.get("spec")) and given.HasField("restart"):
            request.spec.restart.CopyFrom(given.restart)
    role.world.CopyFrom(request.spec)
    role.labels.extend(request.labels)
    return role


def _conditions(given: Any) -> list[api.RoleCondition]:
    states = given if isinstance(given, Mapping) else dict.fromkeys(_names("after", given), "completed")
    for state in states.values():
        if state not in _UNTIL:
            raise ValueError(f"cannot use after: {state!r:.80} is not a state; give 'live' or 'completed'")
    return [api.RoleCondition(role=text("after", name), until=_UNTIL[state]) for name, state in states.items()]


def _command(given: Any) -> list[str]:
    """Return the words of a list, or those that run a script."""
    if not isinstance(given, str):
        return to_words([_word(word) for word in given])
    return shell_command(given) if given.strip() else []
