package rankenv

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/environ"
	"muster/transport/tlsconf"
)

// The launcher of the agent has left variables that describe the agent's process: its number
// among others, its open files, its directory. Libraries believe them, so a rank gets its own value
// or none. Variables that describe the whole job or the machine pass unchanged.

// processVariables are those that no rank inherits. Neither does it inherit those of an MPI
// process: it cannot reach the server of that launcher. Accelerate and DeepSpeed read RANK instead.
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
	// The group of a rank is not delegated to an agent that the rank may start.
	"MUSTER_CGROUPS",
	// An outer torchrun. All its other variables, and those of an outer rank, get new values.
	"TORCHELASTIC_TIMER_FILE",
}

// bindingVariables have the processors and the memory of the agent's task. An srun below the rank,
// or in a job that the rank submits, would take them as its options.
var bindingVariables = environ.List{"SLURM_CPU_BIND*", "SLURM_MEM_BIND*"}

// sessionVariables belong to the agent's account, so programs of another one cannot use them.
var sessionVariables = []string{"XDG_RUNTIME_DIR", "XDG_SESSION_ID", "DBUS_SESSION_BUS_ADDRESS", "MAIL"}

// accountVariables name private files of an account, or the person who has switched to it. Unlike
// environ.Login they travel with a job, which runs as its submitter.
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
	if _, err := tlsconf.ParseToken(order.GetPass()); err != nil || insecure {
		env = append(env, "MUSTER_INSECURE=1")
	}
	if u != nil {
		env = append(Delete(env, sessionVariables...), "USER="+u.Name, "LOGNAME="+u.Name, "HOME="+u.Home)
	}
	return env
}

// inherit returns the agent's variables as the rank of an order gets them.
func inherit(agents []string, order *musterv1.SpawnOrder) map[string]string {
	env := make(map[string]string, len(agents))
	for _, v := range agents {
		name, value, ok := strings.Cut(v, "=")
		withheld := environ.Credentials.Has(name) || processVariables.Has(name) || environ.IdentifiesMPIProcess(name)
		if order.GetExec().GetSteps() { // its node describes the job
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

func isUnderSlurm(env map[string]string) bool {
	for name := range env {
		if strings.HasPrefix(name, "SLURM_") {
			return true
		}
	}
	return false
}

// standsForBatchScript reports whether the only rank of a world runs in a batch script, outside of
// any step. Slurm's counts then describe the allocation, and the rank may need them for an srun.
func standsForBatchScript(env map[string]string, order *musterv1.SpawnOrder) bool {
	isInStep := env["SLURM_STEP_ID"] != ""
	isFirstTask := env["SLURM_PROCID"] == "" || env["SLURM_PROCID"] == "0"
	return order.GetWorldSize() == 1 && !isInStep && isFirstTask
}

// becomeSlurmTask changes Slurm's variables as if srun had started each rank as a task. It does not
// unset them, since programs such as submitit then take every rank for the only one.
func becomeSlurmTask(env map[string]string, order *musterv1.SpawnOrder) {
	for name := range env {
		if bindingVariables.Has(name) {
			delete(env, name)
		}
	}
	if isSet(env, "SLURM_NTASKS") {
		env["SLURM_NTASKS_PER_NODE"] = "" // Lightning refuses several tasks without it
	}
	rank, size, local := order.GetProc().GetRank(), order.GetWorldSize(), order.GetLocalWorldSize()
	sizes := placeSizes(order)
	for name, value := range map[string]uint32{
		"SLURM_PROCID": rank, "SLURM_LOCALID": order.GetLocalRank(), "SLURM_NODEID": order.GetPlace(),
		"SLURM_NTASKS": size, "SLURM_NPROCS": size, "SLURM_STEP_NUM_TASKS": size,
		"SLURM_NTASKS_PER_NODE": slices.Max(sizes), "SLURM_STEP_NUM_NODES": order.GetPlaces(),
	} {
		replace(env, name, decimal(value))
	}
	replace(env, "SLURM_TASKS_PER_NODE", slurm.FoldCounts(sizes))
	replace(env, "SLURM_STEP_TASKS_PER_NODE", slurm.FoldCounts(sizes))
	if isSet(env, "SLURM_GTIDS") {
		first := rank - order.GetLocalRank()
		var ranks []string
		for i := range local {
			ranks = append(ranks, decimal(first+i))
		}
		env["SLURM_GTIDS"] = strings.Join(ranks, ",")
	}
	if node := env["SLURMD_NODENAME"]; node != "" && order.GetPlaces() == 1 {
		replace(env, "SLURM_STEP_NODELIST", node) // JAX looks for rank 0 on the first of them
	}
}

// replace changes a variable if it is set.
func replace(env map[string]string, name, value string) {
	if isSet(env, name) {
		env[name] = value
	}
}

func decimal(n uint32) string { return strconv.FormatUint(uint64(n), 10) }

// placeSizes returns the number of ranks in each place. An order only has the size of its own, so
// the others are taken to be equal but for the last. If they cannot be, the result is an estimate
// with the right sums before and after this place. For example, if the first of 3 places has 4 of
// 10 ranks, the result is 4, 4, 2. If it has 2 of them, the result is 2, 4, 4.
func placeSizes(order *musterv1.SpawnOrder) []uint32 {
	local := order.GetLocalWorldSize()
	ranksBefore := order.GetProc().GetRank() - order.GetLocalRank()
	sizes := append(spread(ranksBefore, order.GetPlace()), local)
	isLast := order.GetPlaces() <= order.GetPlace()+1 || order.GetWorldSize() <= ranksBefore+local
	if isLast {
		return sizes
	}
	ranksAfter := order.GetWorldSize() - ranksBefore - local
	placesAfter := order.GetPlaces() - order.GetPlace() - 1
	inFullPlaces := (placesAfter - 1) * local
	if inFullPlaces < ranksAfter && ranksAfter <= inFullPlaces+local {
		return slices.Concat(sizes, spread(inFullPlaces, placesAfter-1), []uint32{ranksAfter - inFullPlaces})
	}
	return append(sizes, spread(ranksAfter, placesAfter)...)
}

// spread divides ranks among places as evenly as possible, the greater places first.
func spread(ranks, places uint32) (sizes []uint32) {
	for i := range places {
		sizes = append(sizes, (ranks+places-1-i)/places)
	}
	return sizes
}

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
