package environ

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
)

// A List has names of variables. A final * stands for any text.
type List []string

// Has reports whether a name is in the list.
func (l List) Has(name string) bool {
	return slices.ContainsFunc(l, func(pattern string) bool {
		prefix, open := strings.CutSuffix(pattern, "*")
		return name == pattern || open && strings.HasPrefix(name, prefix)
	})
}

// ImageCredentials is the secret variable with which a job gives the login for the registry of its
// image to the hosts. The program of such a job does not get it.
const ImageCredentials = "MUSTER_IMAGE_CREDENTIALS"

var (
	// Credentials never reach a rank, not even on request.
	Credentials = List{"MUSTER_TOKEN", "MUSTER_TOKEN_FILE", "MUSTER_SECRET", "MUSTER_SECRET_FILE"}

	// Login has the variables that describe the session of one user.
	Login List = strings.Fields(`
		USERNAME MAIL SSH_* SUDO_* GPG_AGENT_INFO GPG_TTY KRB5CCNAME DBUS_SESSION_BUS_ADDRESS XDG_RUNTIME_DIR XDG_SESSION_* XDG_SEAT* XDG_VTNR
		DISPLAY WAYLAND_DISPLAY XAUTHORITY WINDOWID TMUX TMUX_PANE STY VSCODE_*`)

	// local has the other variables that describe the machine or the job of a submitter.
	local List = strings.Fields(`
		HOME USER LOGNAME SHELL HOST HOSTNAME TMPDIR PWD OLDPWD SHLVL _ TERM TERM_* TERMCAP COLORTERM COLUMNS LINES LS_COLORS
		__CF* XPC_* INVOCATION_ID JOURNAL_STREAM SYSTEMD_EXEC_PID NOTIFY_SOCKET LISTEN_PID LISTEN_FDS LISTEN_FDNAMES WATCHDOG_PID WATCHDOG_USEC
		CUDA_VISIBLE_DEVICES NVIDIA_VISIBLE_DEVICES HIP_VISIBLE_DEVICES ROCR_VISIBLE_DEVICES GPU_DEVICE_ORDINAL
		SLURM_* SLURMD_* PBS_* LSB_* FLUX_* PALS_* PMI_* PMIX_RANK PMIX_NAMESPACE PMIX_SERVER_* OMPI_COMM_WORLD_* MPI_LOCAL* KUBERNETES_*
		RANK WORLD_SIZE LOCAL_RANK LOCAL_WORLD_SIZE NODE_RANK GROUP_RANK GROUP_WORLD_SIZE ROLE_NAME ROLE_RANK ROLE_WORLD_SIZE
		MASTER_ADDR MASTER_PORT TORCHELASTIC_* MUSTER_*`)

	// mpiProcess has the variables with which a launcher of MPI identifies a process.
	mpiProcess List = strings.Fields(`
		PMI_* PMIX_* PRTE_LAUNCHED HYDI_CONTROL_FD MPI_LOCALRANKID MPI_LOCALNRANKS MPIRUN_RANK MV2_COMM_WORLD_* ALPS_APP_PE JSM_NAMESPACE_*
		OMPI_COMM_WORLD_* OMPI_WORLD_* OMPI_UNIVERSE_SIZE OMPI_APP_CTX_NUM_PROCS OMPI_NUM_APP_CTX OMPI_FIRST_RANKS OMPI_ARGV OMPI_COMMAND
		OMPI_MCA_ess OMPI_MCA_ess_base_* OMPI_MCA_orte_ess_* OMPI_MCA_orte_launch OMPI_MCA_orte_hnp_uri OMPI_MCA_orte_local_daemon_uri`)

	// mpiSettings has the exceptions from mpiProcess, which people set for an mpirun.
	mpiSettings List = strings.Fields(`PMIX_MCA_* PMIX_INSTALL_PREFIX`)

	// mpiJob has the variables with which a launcher describes its job and its machine, and its
	// defaults as NAME=value.
	mpiJob List = strings.Fields(`
		OMPI_FILE_LOCATION OMPI_MCA_initial_wdir OMPI_MCA_num_procs OMPI_MCA_cpu_type OMPI_MCA_pmix OMPI_MCA_mpi_oversubscribe
		OMPI_MCA_shmem_RUNTIME_QUERY_hint OMPI_MCA_orte_app_num OMPI_MCA_orte_num_* OMPI_MCA_orte_bound_at_launch OMPI_MCA_orte_node_regex
		OMPI_MCA_orte_parent_uri OMPI_MCA_orte_precondition_transports OMPI_MCA_orte_tmpdir_base OMPI_MCA_orte_top_session_dir
		OMPI_MCA_orte_jobfam_session_dir OMPI_MCA_orte_daemonize MPIR_CVAR_CH3_INTERFACE_HOSTNAME
		OMPI_VERSION OMPI_TOOL_NAME OMPI_LIBDIR_LOC OMPI_MCA_PREFIXES OPAL_USER_PARAMS_GIVEN PRTE_SHARED_FS
		PMIX_MCA_mca_base_component_show_load_errors=1 HFI_NO_BACKTRACE=1 IPATH_NO_BACKTRACE=1 GFORTRAN_UNBUFFERED_PRECONNECTED=y`)

	// mpiSigns has variables that only a launcher sets. Without one of them, the user has set those of
	// mpiProcess and mpiJob, such as PMIX_SYSTEM_TMPDIR.
	mpiSigns List = strings.Fields(`
		PMI_RANK PMI_ID PMIX_RANK OMPI_COMM_WORLD_RANK OMPI_UNIVERSE_SIZE MPIRUN_RANK MV2_COMM_WORLD_RANK ALPS_APP_PE JSM_NAMESPACE_RANK`)

	// mpirun has the variables of a world with --mpirun, as NAME=value. ChosenVariable cannot name
	// them, since Open MPI copies them to the processes of other ranks.
	mpirun List = strings.Fields(`
		OMPI_MCA_orte_default_hostfile=* PRTE_MCA_prte_default_hostfile=* OMPI_MCA_plm_rsh_agent=* PRTE_MCA_plm_ssh_agent=*
		OMPI_MCA_plm_rsh_no_tree_spawn=* PRTE_MCA_plm_ssh_no_tree_spawn=* OMPI_MCA_if_base_do_not_resolve=* PRTE_MCA_prte_do_not_resolve=*
		OMPI_MCA_ras=* PRTE_MCA_ras=* OMPI_MCA_plm=* PRTE_MCA_plm=*
		OMPI_MCA_hwloc_base_binding_policy=none PRTE_MCA_hwloc_default_binding_policy=none
		PMIX_MCA_hwloc_base_binding_policy=none PMIX_MCA_pif_base_do_not_resolve=*`)
)

const (
	// ChosenVariable has the Checksum of each variable that Muster has chosen for a rank and that a
	// user could have set, such as OMP_NUM_THREADS. A value that the program changes no longer
	// matches.
	ChosenVariable = "MUSTER_CHOSEN"
	// mpirunSign ends the command that replaces ssh in a world with --mpirun.
	mpirunSign = " mpirun launch"
	// standbyPath begins the PYTHONPATH of a world with --standby.
	standbyPath = "/proc/self/fd/62"
	// collectivesHook ends the first path in that of a world with --watch-collectives.
	collectivesHook = "/muster-collectives.zip"
)

// Checksum identifies a variable with its value.
func Checksum(name, value string) string {
	sum := sha256.Sum256([]byte(name + "=" + value))
	return hex.EncodeToString(sum[:6])
}

// IdentifiesMPIProcess reports whether a launcher of MPI sets a variable for each process.
func IdentifiesMPIProcess(name string) bool { return mpiProcess.Has(name) && !mpiSettings.Has(name) }

// Portable returns the variables of a list such as os.Environ() that are valid in another job.
func Portable(environ []string) map[string]string {
	env := map[string]string{}
	var inMPI, inMpirun bool
	for _, pair := range environ {
		name, value, ok := strings.Cut(pair, "=")
		if !ok || name == "" {
			continue
		}
		env[name] = value
		if mpiSigns.Has(name) {
			inMPI = true
		}
		if mpirun.Has(pair) && strings.HasSuffix(pair, mpirunSign) {
			inMpirun = true
		}
	}
	chosen := env[ChosenVariable]
	for name, value := range env {
		pair := name + "=" + value
		switch {
		case inMPI && isOfMPILauncher(name, pair),
			inMpirun && mpirun.Has(pair),
			Login.Has(name),
			local.Has(name),
			strings.Contains(chosen, Checksum(name, value)):
			delete(env, name)
		}
	}
	removeHooks(env)
	return env
}

// isOfMPILauncher reports whether a launcher of MPI sets a variable. pair is its NAME=value.
func isOfMPILauncher(name, pair string) bool {
	return IdentifiesMPIProcess(name) || mpiJob.Has(name) || mpiJob.Has(pair)
}

// removeHooks removes those of Muster from PYTHONPATH, and the variable if it has no other path.
func removeHooks(env map[string]string) {
	isHook := func(path string) bool { return path == standbyPath || strings.HasSuffix(path, collectivesHook) }
	paths := strings.Split(env["PYTHONPATH"], ":")
	if !slices.ContainsFunc(paths, isHook) {
		return
	}
	paths = slices.DeleteFunc(paths, isHook)
	if len(paths) == 0 {
		delete(env, "PYTHONPATH")
	} else {
		env["PYTHONPATH"] = strings.Join(paths, ":")
	}
}
