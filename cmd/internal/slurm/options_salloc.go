package slurm

import (
	"slices"
	"strings"
	"sync"
)

// SallocOptions returns the options of salloc.
var SallocOptions = sync.OnceValue(func() Options {
	isForScripts := func(o *Option) bool { return isAmong(o.Name, "export input output error open-mode") }
	return slices.Concat(slices.DeleteFunc(sharedOptions(), isForScripts), schedulingOptions(),
		Works(`no-shell I|immediate[=] K|kill-command[=] d|dependency= signal= p|partition= C|constraint= mincpus=
			H|hold b|begin= m|distribution= comment= wait-all-nodes= no-bell`),
		Site("bell get-user-env[=] x11[=]"),
	)
})

// allocationVariables set options of salloc with the prefix SALLOC_, and those of a srun without a
// job with the prefix SLURM_.
const allocationVariables = `ACCOUNT ACCTG_FREQ CLUSTERS CONSTRAINT CONTAINER CORE_SPEC CPUS_PER_GPU DELAY_BOOT EXCLUSIVE
	GPUS GPUS_PER_NODE GPUS_PER_TASK GPU_BIND GPU_FREQ GRES GRES_FLAGS HINT IMMEDIATE MEM_BIND MEM_PER_CPU MEM_PER_GPU
	MEM_PER_NODE:mem NETWORK NO_KILL OVERCOMMIT PARTITION POWER PROFILE QOS RESERVATION SIGNAL SPREAD_JOB THREADS_PER_CORE
	THREAD_SPEC TIMELIMIT:time USE_MIN_NODES WCKEY`

// SallocVariables returns the settings of the variables SALLOC_*. lookUp is like os.LookupEnv.
func SallocVariables(lookUp func(string) (string, bool)) Settings {
	ofAllCommands := fromVariables(SallocOptions(), "SLURM_", "CLUSTERS", lookUp)
	return append(ofAllCommands, fromVariables(SallocOptions(), "SALLOC_", allocationVariables+" KILL_CMD:kill-command", lookUp)...)
}

// LoneSrunVariables returns the settings that a srun without a job takes from variables.
func LoneSrunVariables(lookUp func(string) (string, bool)) Settings {
	ofJob := fromVariables(SallocOptions(), "SLURM_", allocationVariables+" JOB_NAME DEPENDENCY", lookUp)
	return slices.Concat(PyxisVariables(lookUp), ofJob, SrunVariables(lookUp))
}

// SplitLoneSrun divides the settings of a srun without a job. The job gets those that salloc has,
// with salloc's meaning: --exclusive takes whole hosts, and --time limits the job. The step gets
// the others, and inherits its size and its image like any step.
func SplitLoneSrun(given Settings) (ofJob, ofStep Settings) {
	for _, s := range given {
		ofSalloc := SallocOptions().Named(s.Name)
		switch {
		case isAmong(s.Name, "chdir export quiet"):
			ofJob = append(ofJob, s)
			ofStep = append(ofStep, s)
		case s.Name == "test-only":
			s.Option = SbatchOptions().Named(s.Name)
			ofJob = append(ofJob, s)
		case ofSalloc != nil:
			s.Option = ofSalloc
			ofJob = append(ofJob, s)
		default:
			ofStep = append(ofStep, s)
		}
	}
	return ofJob, ofStep
}

func isAmong(name, names string) bool { return slices.Contains(strings.Fields(names), name) }
