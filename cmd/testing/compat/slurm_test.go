package compat

import (
	"os"
	"slices"
	"strings"

	"github.com/stretchr/testify/require"
)

const optionsOfJobsAndSteps = optionsOfAllocations + `export= input= i= output= o= error= e= open-mode= `

const optionsOfAllocations = `job-name= J= chdir= D= time= t= nodes= N= ntasks= n=
	ntasks-per-node= tasks-per-node= ntasks-per-gpu= cpus-per-task= c= overcommit O nodelist= w= nodefile= F= exclude= x= exclusive
	gres= gpus= G= gpus-per-node= gpus-per-task= gpu-bind= cpus-per-gpu= mem= mem-per-cpu= mem-per-gpu= distribution= m= quiet Q
	account= A= qos= q= partition= p= constraint= C= comment= mincpus= mail-type= mail-user= hint= wckey= verbose v
	clusters= cluster= M= cluster-constraint= reservation= licenses= L= mcs-label= nice priority= time-min= tmp= propagate profile=
	acctg-freq= power= reboot delay-boot= network= switches= contiguous spread-job use-min-nodes oversubscribe s no-kill k mem-bind=
	mem_bind= cpu-freq= gpu-freq= gres-flags= extra-node-info= B= core-spec= S= thread-spec= sockets-per-node= cores-per-socket=
	threads-per-core= ntasks-per-core= ntasks-per-socket= prefer= segment= spread-segments consolidate-segments stepmgr
	oom-kill-step extra=
	container-image= container-mounts= container-workdir= container-env= container-name= container-mount-home no-container-mount-home
	container-writable container-readonly container-remap-root no-container-remap-root no-container-entrypoint container-entrypoint-log `

// optionsOfSlurm has the options of Slurm's commands that work, or that scripts often give. Their
// help has no list of them. An option with "=" takes a value.
var optionsOfSlurm = map[string]string{
	"sbatch": optionsOfJobsAndSteps + `wrap= parsable wait W test-only array= a= dependency= d= kill-on-invalid-dep= requeue no-requeue
		hold H begin= b=
		signal= wait-all-nodes= ignore-pbs get-user-env batch=`,
	"srun": optionsOfJobsAndSteps + `jobid= label l unbuffered u kill-on-bad-exit K wait= W= overlap exact relative= r= mpi=
		preserve-env E disable-status X quit-on-interrupt cpu-bind= cpu_bind= whole accel-bind= resv-ports threads= T= slurmd-debug=
		msg-timeout= compress pty x11 immediate I dependency= d= signal= test-only hold H begin= b=`,
	"salloc": optionsOfAllocations + `no-shell immediate I kill-command K dependency= d= signal= wait-all-nodes= no-bell bell
		get-user-env x11 hold H begin= b=`,
	"squeue": `jobs= j= user= u= me name= n= states= t= partition= p= account= A= nodelist= w= noheader h long l array r sort= S=
		format= o= Format= O= start all a clusters= M= qos= q= json helpformat helpFormat`,
	"sacct": `jobs= j= user= u= allusers a name= state= s= partition= r= account= A= nodelist= N= starttime= S= endtime= E=
		allocations X noheader n parsable p parsable2 P brief b long l format= o= delimiter= units= noconvert helpformat e clusters= M=
		qos= q= json`,
	"scancel": `user= u= me name= n= state= t= partition= p= account= A= nodelist= w= signal= s= batch b full f quiet Q verbose v
		clusters= M= qos= q=`,
	"sinfo": `partition= p= nodes= n= states= t= dead d responding r list-reasons R Node N long l summarize s noheader h sort= S=
		format= o= Format= O= exact e all a helpformat helpFormat`,
	"scontrol": `oneliner o details d all a quiet Q json`,
	"sacctmgr": `noheader n parsable p parsable2 P associations s immediate i readonly r quiet Q`,
}

// addOptionsOfSlurm adds the options of each command that parses all of them. If it does not, the
// walk tries each released one alone, as it does a hidden flag.
func (w commandWalk) addOptionsOfSlurm() {
	for command, options := range optionsOfSlurm {
		args, types := []string{"--help"}, map[string]string{}
		for option := range strings.FieldsSeq(options) {
			name, hasValue := strings.CutSuffix(option, "=")
			flag := "--" + name
			if len(name) == 1 {
				flag = "-" + name
			}
			args, types[flag] = append(args, flag), "bool"
			if hasValue {
				args, types[flag] = append(args, "text"), "string"
			}
		}
		if w.run(command, args...).code != 0 {
			continue
		}
		for flag, kind := range types {
			w.found.add("muster %s: %s %s", command, flag, kind)
		}
	}
}

// addVariablesOfBatchJobs adds the names of the variables that a script and its task get. Their
// values are Slurm's, which the tests with its recorded answers hold. It needs a host with a GPU.
func addVariablesOfBatchJobs(found surface, c *site) {
	const internal = "MUSTER_SBATCH_SOCKET"
	c.must("sbatch --wait --array 5 --ntasks 1 --ntasks-per-node 1 --cpus-per-task 2 --gpus-per-node 1 --account a --qos q --wrap",
		"env >of-script; srun env >of-task")
	c.must("salloc --ntasks 1 --time 10 --account a --qos q sh -c", "env -u MUSTER_SERVERS >of-command")
	c.must("sbatch --wait --gpus 1 --cpus-per-gpu 2 --wrap", "env | sed -n /_PER_GPU/p >of-gpus")
	files := map[string]string{
		"the script of sbatch": "of-script", "a task of srun": "of-task", "the command of salloc": "of-command",
		"the script of sbatch --cpus-per-gpu": "of-gpus",
	}
	for receiver, file := range files {
		for _, line := range lines(c.read(file)) {
			name, _, _ := strings.Cut(line, "=")
			isOwn := strings.HasPrefix(name, "SLURM") || strings.HasPrefix(name, "MUSTER_") || name == "CUDA_VISIBLE_DEVICES"
			if isOwn && name != internal && !slices.Contains(unpromised, name) {
				found.add("%s gets %s", receiver, name)
			}
		}
	}
}

// addVariablesOfSlurmCommands gives each variable a wrong value, which the error must show.
func addVariablesOfSlurmCommands(found surface, c *site) {
	const wrong = "%made-up"
	for line, names := range map[string]string{
		"sbatch --test-only --wrap true": `SBATCH_ARRAY_INX SBATCH_CONSTRAINT SBATCH_CPUS_PER_GPU SBATCH_DISTRIBUTION SBATCH_GPUS
			SBATCH_GPUS_PER_NODE SBATCH_GPUS_PER_TASK SBATCH_GRES SBATCH_MEM_PER_CPU SBATCH_MEM_PER_GPU SBATCH_MEM_PER_NODE
			SBATCH_OPEN_MODE SBATCH_SIGNAL SBATCH_TIMELIMIT PYXIS_CONTAINER_MOUNTS PYXIS_CONTAINER_IMAGE`,
		"salloc true": `SALLOC_CONSTRAINT SALLOC_CPUS_PER_GPU SALLOC_GPUS SALLOC_GPUS_PER_NODE SALLOC_GPUS_PER_TASK SALLOC_GRES
			SALLOC_IMMEDIATE SALLOC_KILL_CMD SALLOC_MEM_PER_CPU SALLOC_MEM_PER_GPU SALLOC_MEM_PER_NODE SALLOC_SIGNAL SALLOC_TIMELIMIT`,
		"srun true": "SLURM_CONSTRAINT SLURM_DEPENDENCY SLURM_GPUS SLURM_IMMEDIATE SLURM_MEM_PER_NODE SLURM_SIGNAL SLURM_TIMELIMIT",
		"squeue":    "SQUEUE_FORMAT2 SQUEUE_SORT",
		"sinfo":     "SINFO_SORT",
		"sacct":     "SACCT_FORMAT",
	} {
		command := strings.Fields(line)[0]
		for name := range strings.FieldsSeq(names) {
			if c.with(name+"="+wrong).run(line).code != 0 {
				found.add("muster %s reads %s", command, name)
			}
		}
		c.must(line) // so the variables were the cause
	}
	for command, name := range map[string]string{"squeue": "SQUEUE_FORMAT", "sinfo": "SINFO_FORMAT"} {
		if strings.Contains(c.with(name+"=own-title").run(command).out, "own-title") {
			found.add("muster %s reads %s", command, name)
		}
	}
	if strings.Contains(c.with("SLURM_TIME_FORMAT=year-%Y").run("sacct -P -o Submit").out, "year-2") {
		found.add("muster sacct reads SLURM_TIME_FORMAT")
	}
	c.with("SBATCH_WAIT=1", "SBATCH_OUTPUT=of-variables", "SBATCH_JOB_NAME=SBATCH_JOB_NAME", "SBATCH_ACCOUNT=SBATCH_ACCOUNT").
		must("sbatch --wrap", "echo SBATCH_WAIT SBATCH_OUTPUT $SLURM_JOB_NAME $SLURM_JOB_ACCOUNT")
	for name := range strings.FieldsSeq(c.read("of-variables")) {
		found.add("muster sbatch reads %s", name)
	}
}

// addVariablesOfSteps gives each variable of srun a wrong value, with which a step must fail. It
// needs a host.
func addVariablesOfSteps(found surface, c *site) {
	const script = `for name; do env $name=%made-up srun true || echo $name >>read-by-srun; done; srun true`
	const names = `SLURM_DISTRIBUTION SLURM_GPUS_PER_NODE SLURM_GPUS_PER_TASK SLURM_GRES SLURM_JOB_NUM_NODES SLURM_MPI_TYPE
		SLURM_NTASKS SLURM_NTASKS_PER_GPU SLURM_NTASKS_PER_NODE SLURM_OPEN_MODE SLURM_WAIT SRUN_CPUS_PER_TASK PYXIS_CONTAINER_MOUNTS`
	c.must("sbatch --wait", append([]string{c.write("steps.sh", "#!/bin/sh\n"+script)}, strings.Fields(names)...)...)
	for _, name := range lines(c.read("read-by-srun")) {
		found.add("muster srun reads %s", name)
	}
	for _, name := range []string{"SLURM_JOB_NODELIST", "SLURM_NODELIST"} {
		if c.with(name+"=n[1-2]").run("scontrol show hostnames").out == "n1\nn2\n" {
			found.add("muster scontrol reads %s", name)
		}
	}
}

// addExitCodesOfSlurm adds those of Slurm's commands, and of their links. It needs a host.
func addExitCodesOfSlurm(found surface, c *site) {
	exits := func(meaning, line string, more ...string) { found.add("%s: %d", meaning, c.run(line, more...).code) }
	const absent = " 999999"
	exits("sbatch --wait: the script completes", "sbatch --wait --wrap true")
	exits("sbatch --wait: the script exits with 17", "sbatch --wait --wrap", "exit 17")
	exits("sbatch --wait: the script is killed by signal 9", "sbatch --wait --wrap", "kill -9 $$")
	exits("sbatch: an unknown option", "sbatch --absent --wrap true")
	exits("srun: a task exits with 17", "sbatch --wait --wrap", "srun sh -c 'exit 17'")
	exits("srun: a task is killed by signal 9", "sbatch --wait --wrap", "srun sh -c 'kill -9 $$'; exit $?")
	exits("srun: it is in no job", "srun true")
	exits("srun: it is in no job, and its task exits with 17", "srun sh -c", "exit 17")
	exits("srun --jobid: the job does not exist", "srun --jobid"+absent+" true")
	exits("salloc: the command completes", "salloc true")
	exits("salloc: the command exits with 17", "salloc sh -c", "exit 17")
	exits("salloc: an unknown option", "salloc --absent true")
	exits("sacctmgr: success", "sacctmgr show associations")
	exits("sacctmgr: it is asked for a change", "sacctmgr add account lab")
	exits("squeue: the job does not exist", "squeue -j"+absent)
	exits("sacct: the job does not exist", "sacct -j"+absent)
	exits("seff: the job has ended", "seff", strings.TrimSpace(c.must("sbatch --parsable --wait --wrap true")))
	exits("seff: the job does not exist", "seff"+absent)
	exits("scancel: the job does not exist", "scancel"+absent)
	exits("scontrol: the job does not exist", "scontrol show job"+absent)

	c.write("taken/srun", "another program")
	exits("links: a name is taken", "links taken")
	exits("links: success", "links bin")
	links, err := os.ReadDir(c.path("bin"))
	require.NoError(c.t, err)
	for _, link := range links {
		linked := c.user
		linked.binary = c.path("bin/" + link.Name())
		if r := linked.run("--version"); strings.HasPrefix(r.out, "slurm ") {
			found.add("the link %s prints a version of Slurm: %d", link.Name(), r.code)
		}
	}
}

// slurmQueries covers --json, for a job that has ended. It needs a host.
func (o tour) slurmQueries() {
	number := strings.TrimSpace(o.must("sbatch --parsable --wait --time 10 --account a --qos q --comment c --wrap true"))
	addKeys(o.found, "muster squeue --json", o.must("squeue --json --states all -j", number))
	addKeys(o.found, "muster sacct --json", o.must("sacct --json -j", number))
	addKeys(o.found, "muster scontrol --json", o.must("scontrol --json show job", number))
}
