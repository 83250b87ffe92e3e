"""Submitting a program with the directory and the environment of this process."""

from __future__ import annotations

import os
import re
import sys
import warnings
from collections.abc import Iterable, Sequence

from . import api
from ._begin import add_deferral
from ._caller import Caller, is_open
from ._environment import export_items, exported
from ._errors import Refused
from ._image import image_stem
from ._input import StrPath, join_path, local_path, text, working_directory
from ._job import Job, report
from ._job_set import JobSet
from ._script import add_script, mark_script, refuse_batch_script
from ._settings import SubmitSettings, from_text, to_words, upsert_request
from ._ulimits import add_ulimits

_SUBMIT_DIR = "MUSTER_SUBMIT_DIR"
# The length of a name to which the cluster can append a number.
MAX_PREFIX = 42
# The default name of a private job, since the usual one is part of its command.
PRIVATE_NAME = "private"
# These mark the argument of an interpreter that names the job.
SCRIPT_ENDINGS = ".py", ".sh", ".jl", ".R", ".r", ".js", ".rb", ".pl", ".lua", ".ipynb"
_OPEN = "an open cluster cannot encrypt your environment; secure it, or give export='NONE' and use env"


def submit_request(
    command: Sequence[StrPath], name: str | None, upload: StrPath | None, export: str | Iterable[str] | None, settings: SubmitSettings
) -> api.UpsertWorldRequest:
    """Return the request that `muster submit` sends, but without the upload and the digest of the image."""
    words, settings = to_words(command), from_text(settings)
    image = settings.get("image")
    has_program = bool(words[0]) if words else image is not None
    if not has_program:
        raise ValueError("cannot submit: there is no program; give a list such as ['python3', 'train.py']")
    if upload == "":
        raise ValueError("cannot use upload: it is empty; give a directory, such as '.'")
    if settings.get("replace") and name is None:
        raise ValueError("cannot use replace: it needs a name, because an unnamed world gets a new name each time")
    if settings.get("open"):
        raise ValueError("cannot use open: it cannot be combined with a program; give procs or shape")
    log_file, requeues = settings.pop("log_file", None), settings.pop("requeue_at_limit", None)
    if log_file == "":
        raise ValueError("cannot use log_file: it is empty; give a file, such as 'logs/%x-%r.out'")
    error_file, store_script = settings.pop("error_file", None), settings.pop("store_script", None)
    if error_file == "":
        raise ValueError("cannot use error_file: it is empty; give a file, such as 'logs/%x-%r.err'")
    hold, begin = settings.pop("hold", False), settings.pop("begin", None)
    here, cwd = text("the working directory", working_directory()), text("cwd", settings.get("cwd") or "")
    if upload is None and not os.path.isabs(cwd):
        settings["cwd"] = join_path(here, cwd)
    is_private = settings.get("private") or (settings.get("spec") or api.WorldSpec()).private
    default_name = PRIVATE_NAME if is_private else name_of(words or [image_stem(image or "")])
    request = upsert_request(default_name if name is None else text("name", name), words, settings)
    add_deferral(request, hold, begin)
    request.numbered = name is None
    request.spec.world = place_number(request, request.spec.world)
    request.spec.log_file = request.spec.log_file or text("log_file", local_path(log_file or ""))
    request.spec.error_file = request.spec.error_file or text("error_file", local_path(error_file or ""))
    request.spec.requeue_at_limit = request.spec.requeue_at_limit or to_count("requeue_at_limit", requeues)
    program = request.spec.exec
    if all(variable.key != _SUBMIT_DIR for variable in program.variables):
        program.variables.append(api.Label(key=_SUBMIT_DIR, value=here))
    items = export_items(export)
    add_ulimits([request.spec], items)
    if (environment := exported(items, program)) is not None:
        request.spec.environment.CopyFrom(environment)
    refuse_batch_script(program, upload)
    if store_script:
        add_script(request.spec, upload)
    elif store_script is None:
        mark_script(program)
    return request


def to_count(keyword: str, given: int | None) -> int:
    if given is not None and not (isinstance(given, int) and 0 <= given < 1 << 32):
        raise ValueError(f"cannot use {keyword}: {given!r:.80} is not a count; give a whole number, such as 3")
    return given or 0


def place_number(request: api.UpsertWorldRequest | api.SubmitJobRequest, name: str) -> str:
    """Ask for a number in place of %j, and return the name for the request's spec."""
    head, has_number, tail = name.partition("%j")
    if not has_number:
        return name
    if not head or "%" in head + tail:
        raise ValueError(f"cannot use name: {name!r:.80} needs a word and then one %j; give one such as 'train-%j'")
    if request.replace_ended:
        raise ValueError("cannot use replace: with %j, each job gets a new name; remove one of them")
    request.numbered = True
    if head.endswith("-") and not tail:  # the cluster adds the hyphen itself
        return head[:-1]
    request.after_number = tail
    return head


def name_of(command: Sequence[str]) -> str:
    """Return a valid name of a world: that of a command's script or module, or else of its program."""
    name = command[0]
    for i, word in enumerate(command):
        if word.endswith(SCRIPT_ENDINGS) and not re.search("[ =\n]", word):
            name = word.rpartition(".")[0]
            break
        if i > 1 and command[i - 1] == "-m" and os.path.basename(command[i - 2]).startswith("python"):
            name = word.rpartition(".")[2]
            break
    parts = "".join(c if c.isalpha() or c.isdecimal() or c == "_" else " " for c in os.path.basename(name.rstrip("/"))).split()
    return re.sub(r"^[\d-]+", "", "-".join(parts))[:MAX_PREFIX] or "job"


def keep_environment_private(client: Caller, spec: api.WorldSpec | api.JobSpec, is_requested: bool) -> None:
    """Send no variables to an open cluster, where they would travel without TLS."""
    if not spec.HasField("environment") or not is_open(client):
        return
    if spec.environment.script:
        raise Refused(
            "cannot use store_script: an open cluster cannot encrypt the script; secure it, or omit store_script", api.REASON_CONTRADICTS
        )
    if is_requested:
        raise Refused(f"cannot use export: {_OPEN}", api.REASON_CONTRADICTS)
    warnings.warn(f"your environment is not exported: {_OPEN}", RuntimeWarning, stacklevel=3)
    spec.ClearField("environment")


def attend(job: Job | JobSet) -> None:
    """Print the output of a job until it has ended, as `muster submit --wait` does."""
    try:
        report(f"job {job.name} " + ("is submitted" if job.changed else "exists already, so nothing new is started"))
        if job.note:
            report(f"job {job.name} {job.note}")
        if job.wait(output=sys.stdout):
            report(f"job {job.name}: {job.view().condition.reason}")
    except KeyboardInterrupt:  # the caller gets no Job, and so no name
        report(f"job {job.name} is still active: follow it with 'muster logs {job.name} -f', or stop it with 'muster cancel {job.name}'")
        raise
