package batchnode

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/slurm"
	"muster/cmd/internal/sys/pythonpath"
	"muster/transport/environ"
)

// A node inherits the variables of its rank, and adds Slurm's. The script gets the head's set.
//
// A task gets the variables of its own node, plus the differences between srun's environment and
// srun's node. So the script's exports reach all tasks, while each host keeps its own values for
// GPUs, the progress file or the network card.

const (
	stepVariable = "SLURM_STEP_ID"
	// errorFileVariable names the file in which a node tells its keeper why it has failed.
	errorFileVariable = "TORCHELASTIC_ERROR_FILE"
)

var (
	// gpuLists select the GPUs of a process.
	gpuLists = []string{"CUDA_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES"}
	// ofSlurm has the variables that srun passes on, whatever --export says.
	ofSlurm = environ.List{"SLURM_*", "SRUN_*"}
	// essential lists the node's variables that a task keeps, whatever --export says.
	essential = environ.List{
		"SLURM_*", "SLURMD_NODENAME", "MUSTER_*", "PATH", "HOME", "USER", "LOGNAME", "HOSTNAME", "TMPDIR",
		"CUDA_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES", "CUDA_DEVICE_ORDER",
	}
	// hostDefaults lists the variables that the agent sets where libraries would guess wrongly about
	// the machine. Every task needs them too, but the script, a visitor or an image may change them.
	hostDefaults = environ.List{
		"GLOO_SOCKET_IFNAME", "TP_SOCKET_IFNAME", "OMPI_MCA_hwloc_base_binding_policy", "PRTE_MCA_hwloc_default_binding_policy",
	}
)

// variables is an environment.
type variables map[string]string

func variablesOf(list []string) variables {
	env := variables{}
	for _, pair := range list {
		if name, value, ok := strings.Cut(pair, "="); ok {
			env[name] = value
		}
	}
	return env
}

func (env variables) list() (list []string) {
	for _, name := range slices.Sorted(maps.Keys(env)) {
		list = append(list, name+"="+env[name])
	}
	return list
}

func (env variables) lookUp(name string) (string, bool) {
	value, isSet := env[name]
	return value, isSet
}

// only returns the variables that a list names.
func (env variables) only(names environ.List) variables {
	env = maps.Clone(env)
	maps.DeleteFunc(env, func(name, _ string) bool { return !names.Has(name) })
	return env
}

// set gives variables a value, which may be a number.
func (env variables) set(value any, names ...string) {
	for _, name := range names {
		env[name] = fmt.Sprint(value)
	}
}

// ownUserName returns the Unix user of this process; "" if it has no name.
func ownUserName() string {
	account, err := user.Current()
	if err != nil {
		return os.Getenv("USER")
	}
	return account.Username
}

// names returns this node's values for file name patterns such as %x-%j.out.
func (n *node) names() slurm.Names {
	return slurm.Names{
		JobID: n.cfg.JobID, ArrayJobID: n.cfg.ArrayJobID, ArrayTaskID: n.cfg.ArrayTaskID,
		JobName: n.batch.Name, User: ownUserName(), Node: n.cfg.Own.Name, NodeID: n.cfg.Rank,
	}
}

// describe returns the job as this node sees it. commands is the directory with srun.
func (n *node) describe(nodes []Node, commands, socket string) job {
	j := job{Names: n.names(), Attempt: n.cfg.Attempt, Nodes: nodes, GPUs: n.batch.GPUs, Grace: n.cfg.Grace}
	env := variablesOf(os.Environ())
	j.Dirs = []string{commands, env["TMPDIR"], env[uploadVariable]}
	j.Upload, j.SubmitDir = env[uploadVariable], n.batch.SubmitDir
	j.StartInImage = n.startInImage()
	j.Secrets = n.cfg.Secrets
	if n.batch.StepsWait {
		j.TaskCPUs = max(n.batch.Count("SLURM_CPUS_PER_TASK"), 1)
	}
	if n.head != nil {
		j.OutputPipes = []uint64{pipeID(n.head.output.stdout), pipeID(n.head.output.stderr)}
	}
	delete(env, errorFileVariable)
	delete(env, slurm.BatchVariable)
	env[slurm.NodeVariable] = socket
	env["PATH"] = commands + ":" + WithoutCommands(env["PATH"])
	if _, isSet := env["SLURM_TMPDIR"]; !isSet {
		env["SLURM_TMPDIR"] = os.TempDir()
	}
	for name, dir := range n.batch.OwnDirs { // the submitter's HOME and TMPDIR
		if unix.Access(dir, unix.W_OK) == nil {
			env[name] = dir
		}
	}
	n.addSlurmVariables(env, nodes, j.Names.User)
	j.Env = env.list()
	return j
}

// setDefaultRates sets the variables that follow from the defaults of the job's team.
func (n *node) setDefaultRates(env variables) {
	setOrDelete := func(name string, rate uint32) {
		delete(env, name)
		if rate != 0 {
			env.set(rate, name)
		}
	}
	rates := n.cfg.Rates
	if rates.GetTakesDefaultCpus() {
		setOrDelete("SLURM_CPUS_PER_GPU", rates.CpusPerGpu)
	}
	if rates.GetTakesDefaultMemory() {
		setOrDelete("SLURM_MEM_PER_GPU", rates.MibPerGpu)
		setOrDelete("SLURM_MEM_PER_CPU", rates.MibPerCpu)
	}
}

// addSlurmVariables sets the variables with which Slurm describes a job to its script.
func (n *node) addSlurmVariables(env variables, nodes []Node, userName string) {
	var names []string
	var cpus []int
	tasks := slurm.Spread(n.batch.Tasks, len(nodes))
	for i, node := range nodes {
		names = append(names, node.Name)
		cpus = append(cpus, node.Room.CPUs)
		if n.batch.Count("SLURM_NTASKS") == 0 { // mpirun then fills the processors
			cpusPerTask := max(n.batch.Count("SLURM_CPUS_PER_TASK"), 1)
			tasks[i] = max(node.Room.CPUs/cpusPerTask, 1)
		}
	}
	maps.Copy(env, n.batch.Variables)
	n.setDefaultRates(env)
	env.set(n.cfg.JobID, "SLURM_JOB_ID", "SLURM_JOBID")
	env.set(n.batch.Name, "SLURM_JOB_NAME")
	env.set("muster", "SLURM_CLUSTER_NAME")
	env.set(n.partition(nodes[0]), "SLURM_JOB_PARTITION")
	env.set(userName, "SLURM_JOB_USER")
	env.set(os.Getuid(), "SLURM_JOB_UID")
	env.set(os.Getgid(), "SLURM_JOB_GID")
	env.set(n.batch.SubmitDir, "SLURM_SUBMIT_DIR")
	env.set(n.batch.SubmitHost, "SLURM_SUBMIT_HOST")
	env.set(slurm.FoldHosts(names), "SLURM_JOB_NODELIST", "SLURM_NODELIST")
	env.set(len(nodes), "SLURM_JOB_NUM_NODES", "SLURM_NNODES")
	env.set(slurm.FoldCounts(cpus), "SLURM_JOB_CPUS_PER_NODE")
	env.set(slurm.FoldCounts(tasks), "SLURM_TASKS_PER_NODE")
	env.set(n.cfg.Own.Name, "SLURMD_NODENAME", "SLURM_TOPOLOGY_ADDR", "HOSTNAME")
	env.set(n.cfg.Own.Room.CPUs, "SLURM_CPUS_ON_NODE")
	env.set(0, "SLURM_PROCID", "SLURM_LOCALID", "SLURM_NODEID", "SLURM_GTIDS")
	env.set("BATCH", "ENVIRONMENT")
	// The sbatch of v1.3.0 has stored no defaults for these two.
	env.set(cmp.Or(n.batch.Account, userName), "SLURM_JOB_ACCOUNT")
	env.set(cmp.Or(n.batch.QOS, slurm.DefaultQOS), "SLURM_JOB_QOS")
	optional := map[string]string{
		"SLURM_ARRAY_JOB_ID": n.cfg.ArrayJobID, "SLURM_ARRAY_TASK_ID": n.cfg.ArrayTaskID,
		"SLURM_JOB_GPUS": env[gpuLists[0]],
	}
	for name, value := range optional {
		if value != "" {
			env[name] = value
		}
	}
	if gpus := n.cfg.Own.Room.GPUs; gpus > 0 {
		env.set(gpus, "SLURM_GPUS_ON_NODE")
	}
	if start := nodes[0].StartTime; start != 0 {
		env.set(start, "SLURM_JOB_START_TIME")
	}
	if end := nodes[0].EndTime; end != 0 {
		env.set(end, "SLURM_JOB_END_TIME")
	}
	if n.cfg.Attempt > 1 {
		env.set(n.cfg.Attempt-1, "SLURM_RESTART_COUNT")
	}
}

// partition returns the partition that the job has asked for, or else that of its head.
func (n *node) partition(head Node) string {
	takesAnyHost := n.batch.Partition == "" || n.batch.Partition == slurm.DefaultPartition
	if takesAnyHost {
		return cmp.Or(head.Partition, slurm.DefaultPartition)
	}
	return n.batch.Partition
}

// WithoutCommands removes from a PATH the directories in which the nodes of jobs have srun.
func WithoutCommands(path string) string {
	dirs := slices.DeleteFunc(strings.Split(path, ":"), func(dir string) bool { return filepath.Base(dir) == commandsDir })
	path = strings.Join(dirs, ":")
	if path == "" {
		return "/usr/local/bin:/usr/bin:/bin"
	}
	return path
}

// scriptVariables returns the environment of the script.
//
// The profile of a login shell may replace PATH, as Debian's does. Bash reads $BASH_ENV after the
// profile, so a file there puts srun back into PATH, and restores the user's own BASH_ENV.
func (h *head) scriptVariables() variables {
	env := variablesOf(h.job.Env)
	if !h.batch.LoginShell {
		return env
	}
	const restore = `PATH=${BASH_SOURCE%/*}:$PATH
if [ "${BASH_ENV-}" = "$BASH_SOURCE" ]; then BASH_ENV=$MUSTER_BASH_ENV; fi
unset MUSTER_BASH_ENV
if [ -z "$BASH_ENV" ]; then unset BASH_ENV; elif [ -r "$BASH_ENV" ]; then . "$BASH_ENV"; fi
`
	commands, _, _ := strings.Cut(env["PATH"], ":")
	path := filepath.Join(commands, ".bash-env")
	err := os.WriteFile(path, []byte(restore), 0o600)
	if err != nil {
		h.output.notef("warning: a login shell may not find srun: %v", err)
		return env
	}
	env["MUSTER_BASH_ENV"] = env["BASH_ENV"]
	env["BASH_ENV"] = path
	return env
}

// changes turn the variables of a node into those of a task.
type changes struct {
	// Clean first drops all variables that are neither essential nor hostDefaults.
	Clean      bool
	Set, Unset keeper.Strings
	// Export is the value of --export, which tells typed variables from inherited ones.
	Export string `json:",omitempty"`
}

// changesFor returns how srun's own variables differ from those of its node, with --export applied.
func changesFor(own, ofNode variables, export slurm.Export) changes {
	c := changes{Clean: !export.All}
	set := maps.Clone(own)
	maps.DeleteFunc(set, func(name, value string) bool {
		base, isOfNode := ofNode[name]
		isUnchanged := isOfNode && base == value
		isWithheld := c.Clean && !ofSlurm.Has(name) && !hostDefaults.Has(name)
		return isUnchanged || isWithheld
	})
	maps.Copy(set, export.Named)
	for name := range ofNode {
		if _, isKept := own[name]; !isKept && name != slurm.NodeVariable {
			c.Unset = append(c.Unset, name)
		}
	}
	c.Set = variables(set).list()
	return c
}

// taskVariables returns the environment of p.Tasks[local].
func (p *part) taskVariables(local int) variables {
	ofNode := variablesOf(p.node.hostEnv)
	env := maps.Clone(ofNode)
	if p.Env.Clean {
		env = env.only(slices.Concat(essential, hostDefaults))
	}
	if p.Container == nil { // the job's image comes first, so that the script's changes override it
		p.node.addImageOfJob(env)
	}
	for _, name := range p.Env.Unset {
		delete(env, name)
	}
	for name, value := range variablesOf(p.Env.Set) {
		env[name] = p.paths.Replace(value)
	}
	t := p.Tasks[local]
	var ids []int
	for _, t := range p.Tasks {
		ids = append(ids, t.ID)
	}
	env.set(ofNode[slurm.NodeVariable], slurm.NodeVariable)
	env.set(p.node.cfg.Own.Name, "SLURMD_NODENAME")
	env.set(t.ID, "SLURM_PROCID")
	env.set(local, "SLURM_LOCALID")
	env.set(p.NodeID, "SLURM_NODEID")
	env.set(joinNumbers(ids), "SLURM_GTIDS")
	env.set(p.CPUs, "SLURM_CPUS_ON_NODE")
	if p.node.cfg.Own.Room.GPUs > 0 {
		showGPUs(env, ofNode, t.GPUs)
		env.set(p.GPUs, "SLURM_GPUS_ON_NODE")
	}
	p.addImageOfStep(env)
	p.node.keepHook(env)
	return env
}

// keepHook puts this node's hook of --watch-collectives back into a PYTHONPATH, which a script or
// an image may have replaced.
func (n *node) keepHook(env variables) {
	if hook := pythonpath.HookIn(variablesOf(n.hostEnv)["PYTHONPATH"]); hook != "" {
		env["PYTHONPATH"] = pythonpath.WithHook(env["PYTHONPATH"], hook)
	}
}

// showGPUs sets each of gpuLists to the entries at the given indexes of the node's own list.
func showGPUs(env, ofNode variables, indexes []int) {
	for _, name := range gpuLists {
		list, isSet := ofNode[name]
		all := strings.Split(list, ",")
		var shown []string
		for _, i := range indexes {
			if i >= 0 && i < len(all) {
				shown = append(shown, all[i])
			}
		}
		if isSet {
			env[name] = strings.Join(shown, ",")
		}
	}
	env.set(env[gpuLists[0]], "SLURM_STEP_GPUS")
}

// localPaths returns a replacer for the directories of another node that this machine lacks. Under
// Slurm, a path such as $SLURM_TMPDIR is the same on all nodes, and scripts pass it to their tasks.
func localPaths(theirs, own []string) *strings.Replacer {
	var pairs []string
	for i, dir := range theirs[:min(len(theirs), len(own))] {
		if _, err := os.Stat(dir); dir != "" && err != nil {
			pairs = append(pairs, dir, own[i])
		}
	}
	return strings.NewReplacer(pairs...)
}

func joinNumbers(numbers []int) string {
	var texts []string
	for _, n := range numbers {
		texts = append(texts, strconv.Itoa(n))
	}
	return strings.Join(texts, ",")
}
