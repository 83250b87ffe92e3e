"""The script that store_script stores with a job. The rules are those of `muster submit --store-script`."""

from __future__ import annotations

import gzip
import os
import re
import warnings
from collections.abc import Iterator, Sequence

from . import api
from ._environment import MAX_BYTES
from ._input import StrPath, local_path

MAX_SCRIPT = 1 << 20
_MAX_PLAIN = 4 << 10  # a shorter script is not worth compressing
_ENDINGS = ".py", ".bash", ".R", ".jl", ".pl", ".sh", ".sbatch", ".slurm"
_SHELL = re.compile(r"(ba|da|k|z|t?c)?sh")
_LAUNCHERS = "torchrun", "accelerate", "deepspeed", "mpirun", "mpiexec"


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
