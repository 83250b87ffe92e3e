"""The variables that travel with a submitted job. The rules are those of the Go SDK."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterable, Mapping

from . import api

MAX_BYTES = 100 << 10
# The Go package transport/environ explains these lists. A final * stands for any text.
LOGIN = """
    USERNAME MAIL SSH_* SUDO_* GPG_AGENT_INFO GPG_TTY KRB5CCNAME DBUS_SESSION_BUS_ADDRESS XDG_RUNTIME_DIR XDG_SESSION_* XDG_SEAT* XDG_VTNR
    DISPLAY WAYLAND_DISPLAY XAUTHORITY WINDOWID TMUX TMUX_PANE STY VSCODE_*
""".split()
LOCAL = """
    HOME USER LOGNAME SHELL HOST HOSTNAME TMPDIR PWD OLDPWD SHLVL _ TERM TERM_* TERMCAP COLORTERM COLUMNS LINES LS_COLORS
    __CF* XPC_* INVOCATION_ID JOURNAL_STREAM SYSTEMD_EXEC_PID NOTIFY_SOCKET LISTEN_PID LISTEN_FDS LISTEN_FDNAMES WATCHDOG_PID WATCHDOG_USEC
    CUDA_VISIBLE_DEVICES NVIDIA_VISIBLE_DEVICES HIP_VISIBLE_DEVICES ROCR_VISIBLE_DEVICES GPU_DEVICE_ORDINAL
    SLURM_* SLURMD_* PBS_* LSB_* FLUX_* PALS_* PMI_* PMIX_RANK PMIX_NAMESPACE PMIX_SERVER_* OMPI_COMM_WORLD_* MPI_LOCAL* KUBERNETES_*
    RANK WORLD_SIZE LOCAL_RANK LOCAL_WORLD_SIZE NODE_RANK GROUP_RANK GROUP_WORLD_SIZE ROLE_NAME ROLE_RANK ROLE_WORLD_SIZE
    MASTER_ADDR MASTER_PORT TORCHELASTIC_* MUSTER_*
""".split()
MPI_PROCESS = """
    PMI_* PMIX_* PRTE_LAUNCHED HYDI_CONTROL_FD MPI_LOCALRANKID MPI_LOCALNRANKS MPIRUN_RANK MV2_COMM_WORLD_* ALPS_APP_PE JSM_NAMESPACE_*
    OMPI_COMM_WORLD_* OMPI_WORLD_* OMPI_UNIVERSE_SIZE OMPI_APP_CTX_NUM_PROCS OMPI_NUM_APP_CTX OMPI_FIRST_RANKS OMPI_ARGV OMPI_COMMAND
    OMPI_MCA_ess OMPI_MCA_ess_base_* OMPI_MCA_orte_ess_* OMPI_MCA_orte_launch OMPI_MCA_orte_hnp_uri OMPI_MCA_orte_local_daemon_uri
""".split()
MPI_SETTINGS = """
    PMIX_MCA_* PMIX_INSTALL_PREFIX
""".split()
MPI_JOB = """
    OMPI_FILE_LOCATION OMPI_MCA_initial_wdir OMPI_MCA_num_procs OMPI_MCA_cpu_type OMPI_MCA_pmix OMPI_MCA_mpi_oversubscribe
    OMPI_MCA_shmem_RUNTIME_QUERY_hint OMPI_MCA_orte_app_num OMPI_MCA_orte_num_* OMPI_MCA_orte_bound_at_launch OMPI_MCA_orte_node_regex
    OMPI_MCA_orte_parent_uri OMPI_MCA_orte_precondition_transports OMPI_MCA_orte_tmpdir_base OMPI_MCA_orte_top_session_dir
    OMPI_MCA_orte_jobfam_session_dir OMPI_MCA_orte_daemonize MPIR_CVAR_CH3_INTERFACE_HOSTNAME
    OMPI_VERSION OMPI_TOOL_NAME OMPI_LIBDIR_LOC OMPI_MCA_PREFIXES OPAL_USER_PARAMS_GIVEN PRTE_SHARED_FS
    PMIX_MCA_mca_base_component_show_load_errors=1 HFI_NO_BACKTRACE=1 IPATH_NO_BACKTRACE=1 GFORTRAN_UNBUFFERED_PRECONNECTED=y
""".split()
MPI_SIGNS = """
    PMI_RANK PMI_ID PMIX_RANK OMPI_COMM_WORLD_RANK OMPI_UNIVERSE_SIZE MPIRUN_RANK MV2_COMM_WORLD_RANK ALPS_APP_PE JSM_NAMESPACE_RANK
""".split()
MPIRUN = """
    OMPI_MCA_orte_default_hostfile=* PRTE_MCA_prte_default_hostfile=* OMPI_MCA_plm_rsh_agent=* PRTE_MCA_plm_ssh_agent=*
    OMPI_MCA_plm_rsh_no_tree_spawn=* PRTE_MCA_plm_ssh_no_tree_spawn=* OMPI_MCA_if_base_do_not_resolve=* PRTE_MCA_prte_do_not_resolve=*
    OMPI_MCA_ras=* PRTE_MCA_ras=* OMPI_MCA_plm=* PRTE_MCA_plm=*
    OMPI_MCA_hwloc_base_binding_policy=none PRTE_MCA_hwloc_default_binding_policy=none
    PMIX_MCA_hwloc_base_binding_policy=none PMIX_MCA_pif_base_do_not_resolve=*
""".split()
# These are never sent, not even on request.
CREDENTIALS = ["MUSTER_TOKEN", "MUSTER_TOKEN_FILE", "MUSTER_SECRET", "MUSTER_SECRET_FILE"]
CHOSEN_VARIABLE = "MUSTER_CHOSEN"
MPIRUN_SIGN = " mpirun launch"
STANDBY_PATH = "/proc/self/fd/62"


def export_items(export: str | Iterable[str] | None) -> list[str]:
    return ["ALL"] if export is None else export.split(",") if isinstance(export, str) else list(export)


def exported(items: list[str], program: api.Exec) -> api.Environment | None:
    """Return the environment that the items of export select for a program; None if it is empty."""
    variables = _select(items)
    # These are overridden, and must not return when an update removes them.
    for name in [*(variable.key for variable in program.variables), *(secret.name for secret in program.secrets)]:
        variables.pop(name, None)
    return _pack({os.fsencode(name): os.fsencode(value) for name, value in variables.items()})


def _among(patterns: list[str], names: Iterable[str]) -> set[str]:
    prefixes = tuple(pattern[:-1] for pattern in patterns if pattern.endswith("*"))
    return {name for name in names if name in patterns or name.startswith(prefixes)}


def _portable(env: dict[str, str]) -> dict[str, str]:
    """Return the variables that are valid in another job."""
    names = {f"{name}={value}": name for name, value in env.items()}
    behind = _among(LOGIN + LOCAL, env)
    if _among(MPI_SIGNS, env):
        behind |= _among(MPI_PROCESS + MPI_JOB, env) - _among(MPI_SETTINGS, env)
        behind |= {names[pair] for pair in _among(MPI_JOB, names)}
    of_mpirun = _among(MPIRUN, names)
    if any(pair.endswith(MPIRUN_SIGN) for pair in of_mpirun):
        behind |= {names[pair] for pair in of_mpirun}
    if chosen := env.get(CHOSEN_VARIABLE):
        behind |= {name for pair, name in names.items() if hashlib.sha256(os.fsencode(pair)).hexdigest()[:12] in chosen}
    kept = {name: value for name, value in env.items() if name and name not in behind}
    if "PYTHONPATH" in kept and (paths := [path for path in kept.pop("PYTHONPATH").split(":") if path != STANDBY_PATH]):
        kept["PYTHONPATH"] = ":".join(paths)
    return kept


def _select(items: list[str]) -> dict[str, str]:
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
            selected = _portable(dict(os.environ))
        elif name.upper() == "NONE":
            if len(items) > 1:
                raise ValueError("cannot use export: NONE must be the only item; to export only some variables, list them without ALL")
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
            f"cannot export the environment: it is {(size + 1023) >> 10} KiB, and the limit is {MAX_BYTES >> 10} KiB; "
            f"the largest variables are {largest}; unset them, or list only the variables that you need in export"
        )
    return api.Environment(variables=b"".join(b"%s=%s\0" % pair for pair in sorted(variables.items()))) if size else None
