"""The script that is stored or pinned with a job. The rules are those of `muster submit`."""

from __future__ import annotations

import gzip
import os
import re
import warnings
from collections.abc import Iterator, Sequence

from . import api
from ._caller import Caller, is_open
from ._environment import MAX_BYTES
from ._input import StrPath, local_path

MAX_SCRIPT = 1 << 20
_MAX_PLAIN = 4 << 10  # a shorter script is not worth compressing
_ENDINGS = ".py", ".bash", ".R", ".jl", ".pl", ".sh", ".sbatch", ".slurm"
_SHELL = re.compile(r"(ba|da|k|z|t?c)?sh")
_LAUNCHERS = "torchrun", "accelerate", "deepspeed", "mpirun", "mpiexec"
_INTERPRETER = re.compile(r"python[\d.]*|pypy3?|uv|Rscript|julia|perl|(ba|da|k|z|t?c)?sh|torchrun|accelerate|deepspeed")
_WRAPPERS = "env", "nice", "nohup", "numactl", "stdbuf", "taskset", "time", "timeout"
_WRAPPER_OPTION = re.compile(r"^[-\d]|=")  # or an assignment, or a number
_ARRAY_LINE = re.compile(rb"^#SBATCH\s(?:[^#\n]*\s)?(?:--array|-a)", re.MULTILINE)
_MUSTER_LINE = re.compile(rb"^#MUSTER\s", re.MULTILINE)
_RULES_WITH_PINS = 8


def add_script(spec: api.WorldSpec, upload: StrPath | None) -> None:
    """Read the script of a spec's command, and put it into the spec's environment."""
    directory = spec.exec.working_directory or local_path(upload or "")
    candidates = _candidates([spec.exec.program, *spec.exec.args])
    for word in candidates:
        content = _read(os.path.join(directory, word))
        if content is None or (b"\0" in content and not content.startswith(b"#!")):  # a binary may be the interpreter
            continue
        if not content:
            raise ValueError(f"cannot use store_script: {word!r:.200} is empty; save it first")
        if len(content) > MAX_SCRIPT:
            raise ValueError(f"cannot use store_script: {word!r:.200} has more than {MAX_SCRIPT >> 10} KiB; keep data in other files")
        for other in candidates:  # the first may only be a wrapper
            if other != word and os.path.isfile(os.path.join(directory, other)):
                warnings.warn(f"store_script stores {word!r:.200}, but not {other!r:.200}; use upload for both", stacklevel=2)
        spec.exec.script = word
        spec.environment.script = _pack(content)
        _check_size(spec.environment)
        return
    raise ValueError("cannot use store_script: the command does not name a readable local script; give one, such as ./job.sh")


def refuse_batch_script(program: api.Exec, upload: StrPath | None) -> None:
    """Refuse a script for sbatch whose tasks would all do the same, or whose #MUSTER lines would be lost."""
    for word in _candidates([program.program, *program.args]):
        content = _read(os.path.join(program.working_directory or local_path(upload or ""), word)) or b""
        has_index = b"MUSTER_ARRAY_INDEX" in content or any(variable.key == "SLURM_ARRAY_TASK_ID" for variable in program.variables)
        if _MUSTER_LINE.search(content) or (_ARRAY_LINE.search(content) and not has_index):
            raise ValueError(
                f"cannot submit {word!r:.200}: its #SBATCH --array or #MUSTER lines would have no effect; run it with 'muster sbatch'"
            )


def mark_script(program: api.Exec) -> None:
    """Name the script that a program must run as it is now, if it has one. pin_scripts completes that."""
    command = [program.program, *program.args]
    for word in _candidates(command):
        before = [os.path.basename(earlier) for earlier in command[: command.index(word)]]
        # Any other program, such as pytest or cp, may give the name of the file a meaning.
        is_run = not before or any(map(_INTERPRETER.fullmatch, before)) and "pytest" not in before
        is_run = is_run or before[0] in _WRAPPERS and all(map(_WRAPPER_OPTION.search, command[1 : len(before)]))
        if not is_run or _INTERPRETER.fullmatch(os.path.basename(word)):
            continue
        # An upload is a copy anyway, and an image has other files. mpirun starts the script on hosts that may lack a copy.
        is_local = not program.HasField("image") if os.path.isabs(word) else bool(program.working_directory)
        if is_local and not program.mpirun:
            program.pinned_script.word = word
        return


def pin_scripts(client: Caller, spec: api.WorldSpec | api.JobSpec, programs: Sequence[api.Exec]) -> None:
    """Put the content of the marked scripts into a spec's environment, or remove the marks if the cluster cannot keep it."""
    contents: list[tuple[api.Exec, str, bytes]] = []
    for program in programs:
        word = program.pinned_script.word
        program.ClearField("pinned_script")
        content = _read(os.path.join(program.working_directory, word)) if word else None
        if content and (b"\0" not in content or content.startswith(b"#!")):
            contents.append((program, word, content))
    if not contents or is_open(client) or client.call(api.FindLeaderRequest()).machine_version < _RULES_WITH_PINS:
        return
    whole = b"".join(dict.fromkeys(content for _, _, content in contents))  # roles often share a script
    packed = _pack(whole)
    if spec.environment.script or len(whole) > MAX_SCRIPT or len(spec.environment.variables) + len(packed) > MAX_BYTES:
        why = "it is too large, or another role has store_script"
        warnings.warn(f"an edit of the script changes the job until it has started: {why}", RuntimeWarning, stacklevel=3)
        return
    spec.environment.script = packed
    for program, word, content in contents:
        program.pinned_script.CopyFrom(api.PinnedScript(word=word, offset=whole.index(content), size=len(content)))


def _candidates(command: Sequence[str]) -> Iterator[str]:
    """Yield the words that may name the script: the program or that of a shell, and then the first argument named like one."""
    program, *args = command
    if _SHELL.fullmatch(os.path.basename(program)) and args and not args[0].startswith("-"):
        yield args[0]
    elif "/" in program and os.path.basename(program) not in _LAUNCHERS:
        yield program
    for word in args:
        if word in ("-c", "-m"):  # the later words belong to code or to a module
            return
        if word.endswith(_ENDINGS):
            yield word
            return


def _read(path: str) -> bytes | None:
    """Return None unless a regular file can be read. The last byte reveals a script that is too long."""
    if not os.path.isfile(path) or not os.access(path, os.R_OK):
        return None
    with open(path, "rb") as file:
        return file.read(MAX_SCRIPT + 1)


def _pack(script: bytes) -> bytes:
    """Hosts unpack all that begins like gzip, so such a file is always compressed."""
    is_plain = len(script) <= _MAX_PLAIN and not script.startswith(b"\x1f\x8b")
    return script if is_plain else gzip.compress(script, mtime=0)


def _check_size(environment: api.Environment) -> None:
    if (size := len(environment.variables) + len(environment.script)) > MAX_BYTES:
        raise ValueError(
            f"cannot use store_script: the compressed script and the environment total {(size + 1023) >> 10} KiB, "
            f"and the limit is {MAX_BYTES >> 10} KiB; export fewer variables, or use upload"
        )


def move_script_to_job(spec: api.JobSpec) -> None:
    """Move the script from the roles to the job, which has one environment for all."""
    for role in spec.roles:
        own = role.world.environment.script
        if not own:
            continue
        if spec.environment.script not in (b"", own):
            second = f"{role.world.exec.script!r:.200} of role {role.name!r:.80}"
            raise ValueError(f"cannot use store_script: a job can store only one script, so it cannot store {second}; use upload")
        spec.environment.script = own
        role.world.ClearField("environment")
    _check_size(spec.environment)
