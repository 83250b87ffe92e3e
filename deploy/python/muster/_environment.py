"""The variables that travel with a submitted job. The rules are those of the Go SDK."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping

from . import api

MAX_BYTES = 100 << 10
# These describe the machine, the login or the job of a submitter, and would mislead a program
# elsewhere. A final * stands for any text.
LOCAL = """
    HOME USER LOGNAME USERNAME SHELL MAIL HOST HOSTNAME TMPDIR PWD OLDPWD SHLVL _
    SSH_* SUDO_* GPG_AGENT_INFO GPG_TTY KRB5CCNAME DBUS_SESSION_BUS_ADDRESS XDG_RUNTIME_DIR XDG_SESSION_* XDG_SEAT* XDG_VTNR
    DISPLAY WAYLAND_DISPLAY XAUTHORITY WINDOWID TERM TERM_* TERMCAP COLORTERM COLUMNS LINES LS_COLORS TMUX TMUX_PANE STY VSCODE_*
    __CF* XPC_* INVOCATION_ID JOURNAL_STREAM SYSTEMD_EXEC_PID NOTIFY_SOCKET LISTEN_PID LISTEN_FDS LISTEN_FDNAMES WATCHDOG_PID WATCHDOG_USEC
    CUDA_VISIBLE_DEVICES NVIDIA_VISIBLE_DEVICES HIP_VISIBLE_DEVICES ROCR_VISIBLE_DEVICES GPU_DEVICE_ORDINAL
    SLURM_* SLURMD_* PBS_* LSB_* FLUX_* PALS_* PMI_* PMIX_RANK PMIX_NAMESPACE PMIX_SERVER_* OMPI_COMM_WORLD_* MPI_LOCAL* KUBERNETES_*
    RANK WORLD_SIZE LOCAL_RANK LOCAL_WORLD_SIZE NODE_RANK GROUP_RANK GROUP_WORLD_SIZE ROLE_NAME ROLE_RANK ROLE_WORLD_SIZE
    MASTER_ADDR MASTER_PORT TORCHELASTIC_* MUSTER_*
""".split()
# These are never sent, not even on request.
CREDENTIALS = ["MUSTER_TOKEN", "MUSTER_TOKEN_FILE", "MUSTER_SECRET", "MUSTER_SECRET_FILE"]

_LOCAL_PREFIXES = tuple(pattern[:-1] for pattern in LOCAL if pattern.endswith("*"))


def exported(export: str | Iterable[str] | None, program: api.Exec) -> api.Environment | None:
    """Return the environment that export selects for a program; None if it is empty."""
    variables = _select("ALL" if export is None else export)
    # These are overridden, and must not return when an update removes them.
    for name in [*(variable.key for variable in program.variables), *(secret.name for secret in program.secrets)]:
        variables.pop(name, None)
    return _pack({os.fsencode(name): os.fsencode(value) for name, value in variables.items()})


def _select(export: str | Iterable[str]) -> dict[str, str]:
    items = export.split(",") if isinstance(export, str) else list(export)
    selected: dict[str, str] = {}
    named: dict[str, str] = {}
    for item in items:
        name, has_value, value = item.partition("=")
        if not (name := name.strip()):
            if has_value or len(items) == 1:
                raise ValueError("cannot use export: a name is empty; give 'ALL', 'NONE', or a list of NAME and NAME=value")
        elif has_value:
            named[name] = value
        elif name.upper() == "ALL":
            selected = {key: os.environ[key] for key in os.environ if key and key not in LOCAL and not key.startswith(_LOCAL_PREFIXES)}
        elif name.upper() == "NONE":
            if len(items) > 1:
                raise ValueError("cannot use export: NONE excludes other items; a list without ALL exports only what it names")
        elif name in os.environ:
            named[name] = os.environ[name]
        else:  # the item may be a part of a value, so the error does not repeat a long one
            raise ValueError(f"cannot use export: your environment has no {name[:24]!r}; set it, or give a list if a value has a comma")
    return selected | named


def _pack(variables: Mapping[bytes, bytes]) -> api.Environment | None:
    """Its errors contain no value."""
    for name, value in variables.items():
        if (shown := os.fsdecode(name)) in CREDENTIALS:
            raise ValueError(f"cannot export {shown}: it is your credential; each rank gets a pass of its own")
        if b"\0" in name or b"\0" in value:
            raise ValueError(f"cannot export {shown!r:.80}: it has a NUL byte, which no program can receive")
    size = sum(len(name) + len(value) + len(b"=\0") for name, value in variables.items())
    if size > MAX_BYTES:
        names = sorted(variables, key=lambda name: (-len(variables[name]), name))[:3]
        largest = ", ".join(f"{os.fsdecode(name)!r:.80} ({len(variables[name])} bytes)" for name in names)
        raise ValueError(
            f"cannot export the environment: it has {(size + 1023) >> 10} KiB, and at most {MAX_BYTES >> 10} can travel; "
            f"the largest variables are {largest}; unset such variables, or name the others in export"
        )
    return api.Environment(variables=b"".join(b"%s=%s\0" % pair for pair in sorted(variables.items()))) if size else None
