package slurm

import (
	"slices"
	"strconv"
	"strings"
	"sync"
)

// This file lists every option of sbatch and srun. Each is supported (Works), ignored with a note
// (Site), or Refused with advice. "N|nodes=" declares -N and --nodes with a value, and "[=]" makes
// the value optional. The table in deploy/docs/guides/slurm.md sums them up.

// sharedOptions are the same for sbatch and srun.
func sharedOptions() Options {
	return slices.Concat(
		Works(`h|help v|verbose Q|quiet J|job-name= D|chdir= export= i|input= o|output= e|error= open-mode= t|time=
			N|nodes= n|ntasks= ntasks-per-node|tasks-per-node= ntasks-per-gpu= c|cpus-per-task= O|overcommit
			w|nodelist= F|nodefile= x|exclude= exclusive[=]
			gres= G|gpus= gpus-per-node= gpus-per-task= gpu-bind= cpus-per-gpu= mem= mem-per-cpu= mem-per-gpu=`),
		Site(`A|account= q|qos= wckey= mail-type= mail-user= time-min= propagate[=] profile= acctg-freq= power=
			delay-boot= network= switches= s|oversubscribe
			hint= mem-bind|mem_bind= cpu-freq= gpu-freq= gres-flags= B|extra-node-info=
			sockets-per-node= cores-per-socket= threads-per-core= ntasks-per-core= ntasks-per-socket= prefer=`),
		Refused("deadline=", "use --time"),
		Refused("gpus-per-socket= tres-per-task=", "use --gpus-per-node, --gpus-per-task or --cpus-per-task"),
		Refused("bb= bbf=", "copy the files in the script"),
		Refused("uid= gid=", "a job runs as its submitter"),
		Refused("container=", "pass the root directory of that bundle to --container-image"),
		Site("stepmgr oom-kill-step[=] extra=").Unabbreviated(),
		Refused("tres-bind=", "use --gpu-bind").Unabbreviated(),
		Refused("container-id=", "use --container-image").Unabbreviated(),
		pyxisOptions(),
	)
}

// schedulingOptions change where, when or beside whom a job runs. So a job obeys or refuses each.
func schedulingOptions() Options {
	const chooseHosts = "choose the hosts with --constraint, --partition or --nodelist"
	return slices.Concat(
		Works("M|clusters|cluster= nice[=] priority= use-min-nodes k|no-kill[=]"),
		Refused("reservation= cluster-constraint=", "omit it, and "+chooseHosts),
		Refused("tmp=", "omit it, or label the hosts with large disks and use --constraint"),
		Refused("L|licenses=", "limit the jobs that run at once with --dependency=singleton, or with % in --array"),
		Refused("mcs-label= S|core-spec= thread-spec=", "use --exclusive"),
		Refused("reboot", "omit it, or ask an operator to drain and reboot the hosts"),
		Refused("spread-job", "give the number of --nodes"),
		Refused("contiguous", "use '#MUSTER --same LABEL'"),
		Refused("segment= spread-segments consolidate-segments", "use '#MUSTER --same LABEL'").Unabbreviated(),
	)
}

// withoutEffect returns options that are ignored with a note. A step has no use for those of a job.
func (options Options) withoutEffect() Options {
	for _, o := range options {
		o.Use, o.Instead = OfSite, ""
	}
	return options
}

// SbatchOptions returns the options of sbatch.
var SbatchOptions = sync.OnceValue(func() Options {
	return slices.Concat(sharedOptions(), schedulingOptions(),
		Works(`wrap= parsable W|wait test-only a|array= d|dependency= kill-on-invalid-dep= requeue no-requeue signal=
			H|hold b|begin= p|partition= C|constraint= mincpus= m|distribution= comment= wait-all-nodes= ignore-pbs`),
		Site("get-user-env[=]"),
		Refused("batch=", "use --constraint, which applies to all nodes"),
		Site("resv-ports[=]").Unabbreviated(),
		Refused("export-file=", "export the variables, or use --export"),
	)
})

// SrunOptions returns the options of srun.
var SrunOptions = sync.OnceValue(func() Options {
	return slices.Concat(sharedOptions(), schedulingOptions().withoutEffect(),
		Works(`jobid= l|label u|unbuffered K|kill-on-bad-exit[=] W|wait= overlap exact whole r|relative= m|distribution=
			mpi= E|preserve-env X|disable-status quit-on-interrupt accel-bind= pty cpu-bind|cpu_bind=`),
		Site(`p|partition= C|constraint= comment= mincpus= resv-ports[=] T|threads=
			slurmd-debug= msg-timeout= compress[=] x11[=]`),
		Refused("external-launcher", "use --overlap").Unabbreviated(),
		Refused("wait-for-children", "let the task wait for its children").Unabbreviated(),
		Refused("test-only", "omit it inside a job"),
		Refused("multi-prog", "use one script that selects its program by $SLURM_PROCID"),
		Refused("prolog= epilog= task-prolog= task-epilog=", "run that program in the script, or in a wrapper of the task"),
		Refused("bcast[=] bcast-exclude= send-libs[=]", "use a shared file system, or '#MUSTER --upload DIR'"),
		Refused("het-group= pack-group=", "use a job file with roles"),
		Refused("H|hold b|begin= d|dependency= I|immediate[=] Z|no-allocate", "order the steps in the script"),
		Refused("hostfile=", "select the nodes of each step with --nodelist"),
		Refused("signal=", "give it to sbatch"),
	)
})

// sbatchVariables and srunVariables list the environment variables that set options. Later entries
// override earlier entries. Through srunVariables, a step inherits the size of its job.
const (
	sbatchVariables = `ACCOUNT ACCTG_FREQ ARRAY_INX:array BATCH CLUSTERS CONSTRAINT CONTAINER CORE_SPEC CPUS_PER_GPU
		DELAY_BOOT DISTRIBUTION ERROR EXCLUSIVE EXPORT GET_USER_ENV GPUS GPUS_PER_NODE GPUS_PER_TASK GPU_BIND GPU_FREQ GRES
		GRES_FLAGS HINT IGNORE_PBS INPUT JOB_NAME MEM_BIND MEM_PER_CPU MEM_PER_GPU MEM_PER_NODE:mem NETWORK NO_KILL REQUEUE
		NO_REQUEUE OPEN_MODE OUTPUT OVERCOMMIT PARTITION POWER PROFILE QOS RESERVATION SIGNAL SPREAD_JOB THREADS_PER_CORE
		THREAD_SPEC TIMELIMIT:time USE_MIN_NODES WAIT WAIT_ALL_NODES WCKEY`
	srunVariables = `SLURM_DISTRIBUTION:distribution SLURM_EXACT:exact SLURM_EXPORT_ENV:export SRUN_EXPORT_ENV:export
		SLURM_KILL_BAD_EXIT:kill-on-bad-exit SLURM_LABELIO:label SLURM_MPI_TYPE:mpi SLURM_OPEN_MODE:open-mode
		SLURM_OVERCOMMIT:overcommit SLURM_OVERLAP:overlap SLURM_WAIT:wait SRUN_CPUS_PER_TASK:cpus-per-task
		SLURM_NNODES:nodes SLURM_JOB_NUM_NODES:nodes SLURM_NPROCS:ntasks SLURM_NTASKS:ntasks
		SLURM_NTASKS_PER_NODE:ntasks-per-node SLURM_NTASKS_PER_GPU:ntasks-per-gpu SLURM_GPUS_PER_TASK:gpus-per-task
		SLURM_GPUS_PER_NODE:gpus-per-node SLURM_GRES:gres SLURM_GPU_BIND:gpu-bind SLURM_HOSTFILE:hostfile
		SLURM_CPU_BIND:cpu-bind SLURM_CPUS_PER_GPU:cpus-per-gpu`
)

// SbatchVariables returns the settings of the variables SBATCH_*. lookUp is like os.LookupEnv.
func SbatchVariables(lookUp func(string) (string, bool)) Settings {
	ofAllCommands := fromVariables(SbatchOptions(), "SLURM_", "CLUSTERS", lookUp)
	return append(ofAllCommands, fromVariables(SbatchOptions(), "SBATCH_", sbatchVariables, lookUp)...)
}

// SrunVariables returns the settings that srun takes from the variables SLURM_* and SRUN_*.
func SrunVariables(lookUp func(string) (string, bool)) Settings {
	return fromVariables(SrunOptions(), "", srunVariables, lookUp)
}

// fromVariables returns a setting for each variable of list that is set. An entry is
// VARIABLE:option, or only VARIABLE if the names correspond, as JOB_NAME does to job-name.
func fromVariables(options Options, prefix, list string, lookUp func(string) (string, bool)) (settings Settings) {
	for entry := range strings.FieldsSeq(list) {
		variable, name, hasName := strings.Cut(entry, ":")
		if !hasName {
			name = strings.ToLower(strings.ReplaceAll(variable, "_", "-"))
		}
		value, isSet := lookUp(prefix + variable)
		s := Setting{Option: options.Named(name), Value: value, Origin: prefix + variable}
		if s.value == noValue { // the option is a switch
			n, _ := strconv.Atoi(value)
			isOn := value == "" || n != 0 || strings.EqualFold(value, "yes")
			isSet = isSet && isOn
			s.Value = ""
		}
		if isSet && (value != "" || s.value != requiredValue) {
			settings = append(settings, s)
		}
	}
	return settings
}
