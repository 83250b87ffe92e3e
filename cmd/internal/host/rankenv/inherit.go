package rankenv

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/environ"
	"muster/transport/tlsconf"
)

// The agent's launcher sets variables that describe the agent's process, such as its task number,
// open files and directory. Libraries trust them, so a rank must get its own value or no value.
// Variables that describe the whole job or the machine pass unchanged.

// processVariables are never inherited by a rank. Nor are the variables of an MPI process, since a
// rank cannot reach the MPI launcher's server. Accelerate and DeepSpeed read RANK instead.
var processVariables = environ.List{
	// Shells.
	"OLDPWD", "_",
	// Slurm, and a job of `muster sbatch`. The package slurm recognizes a rank by their absence.
	"SLURM_TASK_PID", slurm.NodeVariable,
	// Flux and Cray's PALS.
	"FLUX_TASK_*", "FLUX_JOB_SIZE", "FLUX_PMI_LIBRARY_PATH",
	"PALS_RANKID", "PALS_LOCAL_RANKID", "PALS_LOCAL_SIZE", "PALS_NODEID", "PALS_APID", "PALS_APINFO", "PALS_FD",
	// systemd.
	"LISTEN_PID", "LISTEN_PIDFDID", "LISTEN_FDS", "LISTEN_FDNAMES", "NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC",
	"JOURNAL_STREAM", "INVOCATION_ID", "SYSTEMD_EXEC_PID", "MEMORY_PRESSURE_WATCH", "MEMORY_PRESSURE_WRITE",
	// A rank's control group is not delegated to an agent that the rank may start.
	"MUSTER_CGROUPS", "KEEP_LIMITS_HAS_CPUSET",
	// An outer torchrun. All its other variables, and those of an outer rank, get new values.
	"TORCHELASTIC_TIMER_FILE",
}

// sessionVariables belong to the agent's account, so programs of other accounts cannot use them.
var sessionVariables = []string{"XDG_RUNTIME_DIR", "XDG_SESSION_ID", "DBUS_SESSION_BUS_ADDRESS", "MAIL"}

// accountVariables name private files of an account, or the person who has switched to it. A rank
// must not get the agent's values. It keeps its submitter's, so they are not in environ.Login.
var accountVariables = []string{
	"XDG_CACHE_HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_STATE_HOME", "GNUPGHOME", "HISTFILE", "ICEAUTHORITY", "SESSION_MANAGER",
	"DOAS_USER", "PKEXEC_UID",
}

// WithoutLogin removes the variables that describe the agent's login from env, like Delete.
func WithoutLogin(env []string) []string {
	return Delete(Delete(env, environ.Login...), accountVariables...)
}

// Inherited returns the variables that the program of an order gets from its agent.
// dir is its working directory, and u is nil for the user of the agent.
func Inherited(order *musterv1.SpawnOrder, u *machine.User, dir string, insecure bool) []string {
	env := Delete(os.Environ(), "PWD")
	if dir := WorkingDirectory(dir); dir != "" {
		env = append(env, "PWD="+dir)
	}
	if _, err := tlsconf.ParseToken(order.GetPass()); err != nil || insecure { // only a secured cluster issues tokens
		env = append(env, "MUSTER_INSECURE=1")
	}
	if u != nil {
		env = append(Delete(env, sessionVariables...), "USER="+u.Name, "LOGNAME="+u.Name, "HOME="+u.Home)
	}
	return env
}

// inherit filters the result of Inherited: it drops or adapts what would mislead a rank.
func inherit(agentEnv []string, order *musterv1.SpawnOrder) map[string]string {
	env := make(map[string]string, len(agentEnv))
	for _, v := range agentEnv {
		name, value, ok := strings.Cut(v, "=")
		withheld := environ.Credentials.Has(name) || processVariables.Has(name) || environ.IdentifiesMPIProcess(name)
		if order.GetExec().GetSteps() { // a batch script gets Slurm's variables from its batch node
			withheld = withheld || isOfTorchrun(name) || environ.List{"SLURM_*", "SLURMD_*"}.Has(name)
		}
		if ok && name != "" && !withheld {
			env[name] = value
		}
	}
	if isSet(env, "ROLE_RANK") {
		delete(env, "ROLE_NAME") // an outer launcher has set it, and not the user
	}
	if isUnderSlurm(env) && !standsForBatchScript(env, order) {
		becomeSlurmTask(env, order)
		if order.GetExec().GetNoTorchrun() {
			delete(env, "SLURM_NTASKS") // Lightning would expect srun to have started its workers
		}
	}
	return env
}

func decimal(n uint32) string { return strconv.FormatUint(uint64(n), 10) }

// WorkingDirectory returns the PWD of a program; empty if the agent's directory is gone.
func WorkingDirectory(dir string) string {
	if !filepath.IsAbs(dir) {
		own, err := os.Getwd() // the agent's PWD, unless that is stale
		if err != nil {
			return ""
		}
		dir = filepath.Join(own, dir)
	}
	return filepath.Clean(dir)
}
