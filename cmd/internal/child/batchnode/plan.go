package batchnode

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"muster/cmd/internal/slurm"
)

// The size of a step follows Slurm 22.05. Each option of srun defaults to the job's variable:
//
//   - The step has all nodes of the job, or as many as --nodes says, but no more than it has tasks.
//     --nodelist names nodes that must be among them.
//   - Its tasks are --ntasks, or else --ntasks-per-node for each node, or else one for each. They
//     are spread evenly, and numbered node by node.
//   - A task sees all GPUs that the step has on its node. Those are the job's, unless the step asks
//     for some.
//   - --cpus-per-task implies --exact. Without it, a task of an exact step holds one processor, or
//     the step holds the job's --cpus-per-gpu for each of its GPUs.
//
// For example, --ntasks=5 in a job of two nodes runs the tasks 0 to 2 on the first node, and 3 and
// 4 on the second. With a cyclic distribution, the first node runs 0, 2 and 4 instead.

// plan is what the options of srun ask for.
type plan struct {
	size slurm.Size
	want want
	// tasks has the number of tasks for each node of the step.
	tasks    []int
	isCyclic bool
	isExact  bool
	// bindsCPUs gives each task its own part of the CPUs, see cpus.go.
	bindsCPUs bool
	// seesAllGPUs means that no option counts GPUs, so the step sees all that the job holds.
	seesAllGPUs bool
	binding     slurm.GPUBinding
	notes       []string
}

func planStep(given slurm.Settings, j *job) (p plan, err error) {
	asksGPUs := func(s slurm.Setting) bool { return slices.Contains(gpuOptions, s.Name) }
	// A setting without an origin was typed on the command line.
	hasGPUFlags := slices.ContainsFunc(given, func(s slurm.Setting) bool { return asksGPUs(s) && s.Origin == "" })
	if hasGPUFlags { // they replace whatever the step has inherited
		given = slices.DeleteFunc(slices.Clone(given), func(s slurm.Setting) bool { return asksGPUs(s) && s.Origin != "" })
	}
	p.size, err = slurm.ReadSize(given)
	if err != nil {
		return p, err
	}
	p.notes = p.size.HostNotes()
	p.isCyclic, err = given.IsCyclic()
	if err != nil {
		return p, err
	}
	if err := p.readGPUs(given, j); err != nil {
		return p, err
	}
	p.isExact = !given.Has("whole") && (given.Has("exact") || given.Has("exclusive") || given.Has("cpus-per-task"))
	p.inheritCPUsPerGPU(given, j.Nodes[0].Room)
	p.readCPUBinding(given)
	wantsOwnGPUs := (hasGPUFlags && !p.size.NoGPUs) || p.size.GPUsPerTask > 0
	wantsOwnRoom := p.isExact || wantsOwnGPUs
	p.want.Overlaps = given.Has("overlap") || !wantsOwnRoom
	if err := p.findCandidates(given, j.Nodes); err != nil {
		return p, err
	}
	if err := p.spreadTasks(given); err != nil {
		return p, err
	}
	return p, p.checkRoom(j.Nodes)
}

var gpuOptions = []string{"gres", "gpus", "gpus-per-node", "gpus-per-task"}

// readGPUs defaults the step's GPUs to the job's, and reads how GPUs are bound to tasks.
func (p *plan) readGPUs(given slurm.Settings, j *job) (err error) {
	s := &p.size
	if !slices.ContainsFunc(gpuOptions, given.Has) {
		s.GPUsPerNode = j.GPUs
	}
	p.seesAllGPUs = !s.NoGPUs && s.GPUs+s.GPUsPerNode+s.GPUsPerTask == 0
	var note string
	p.binding, note, err = s.GPUBinding()
	if note != "" && given.IsTyped("gpu-bind") {
		p.notes = append(p.notes, note)
	}
	gpusCountTasks := given.IsTyped("ntasks-per-gpu") && s.Tasks+s.TasksPerNode == 0 && s.GPUs+s.GPUsPerNode > 0
	if !gpusCountTasks {
		s.TasksPerGPU = 0 // it only binds, since the number of tasks is settled
	}
	return err
}

// inheritCPUsPerGPU limits the --cpus-per-gpu that a step has from its job. The step's own
// --cpus-per-task wins, and a job on whole hosts may have more GPUs than it has asked for.
func (p *plan) inheritCPUsPerGPU(given slurm.Settings, room slurm.Share) {
	switch {
	case given.IsTyped("cpus-per-gpu"):
	case given.Has("cpus-per-task"):
		p.size.CPUsPerGPU = 0
	default:
		p.size.CPUsPerGPU = min(p.size.CPUsPerGPU, room.CPUs/max(room.GPUs, 1))
	}
}

// readCPUBinding decides whether tasks get CPUs of their own. Settings.Check notes ignored values.
func (p *plan) readCPUBinding(given slurm.Settings) {
	p.bindsCPUs = !p.size.Overcommit && !slurm.DisablesCPUBinding(given.Value("cpu-bind"))
}

// findCandidates decides which nodes the step must have, and from which others the head may choose.
func (p *plan) findCandidates(given slurm.Settings, nodes []Node) error {
	s := &p.size
	relative := 0
	if setting, isGiven := given.Last("relative"); isGiven {
		var err error
		relative, err = slurm.ParseCount(setting.Value, 0)
		if err != nil {
			return setting.Errorf("%w", err)
		}
	}
	for i, n := range nodes {
		_, isRequired := slices.BinarySearch(s.Hosts, n.Name)
		_, isExcluded := slices.BinarySearch(s.Excluded, n.Name)
		if isRequired {
			p.want.Required = append(p.want.Required, i)
		} else if !isExcluded && i >= relative {
			p.want.Candidates = append(p.want.Candidates, i)
		}
	}
	if len(p.want.Required) < len(s.Hosts) {
		return s.Blame("nodelist nodefile", "Requested node configuration is not available: the job has only %s", namesOf(nodes))
	}
	return nil
}

// spreadTasks decides the number of nodes, and the number of tasks on each.
func (p *plan) spreadTasks(given slurm.Settings) error {
	s := &p.size
	available := len(p.want.Required) + len(p.want.Candidates)
	count := min(cmp.Or(s.MaxNodes, available), available)
	asksTooMany := given.IsTyped("nodes") && s.MinNodes > available
	if available == 0 || asksTooMany {
		return s.Blame("relative exclude nodes", "Only allocated %d nodes asked for %d", available, max(s.MinNodes, 1))
	}
	if s.Tasks > 0 && s.Tasks < count {
		count = s.Tasks
		if given.IsTyped("nodes") && s.MinNodes > count {
			p.notes = append(p.notes,
				fmt.Sprintf("Warning: can't run %d processes on %d nodes, setting nnodes to %[1]d", count, s.MinNodes))
		}
	}
	if len(p.want.Required) > count {
		p.notes = append(p.notes, fmt.Sprintf("--nodelist has more nodes than the step, which takes the first %d", count))
		p.want.Required = p.want.Required[:count]
	}
	if given.Has("relative") {
		p.want.Candidates = p.want.Candidates[:count-len(p.want.Required)]
	}
	p.tasks = slurm.Spread(s.TasksOn(count), count)
	if given.IsTyped("ntasks-per-node") && p.tasks[0] > s.TasksPerNode {
		p.notes = append(p.notes, fmt.Sprintf("Warning: can't honor --ntasks-per-node set to %d which doesn't match the requested tasks %d "+
			"with the number of requested nodes %d. Ignoring --ntasks-per-node.", s.TasksPerNode, s.Tasks, count))
	}
	if p.tasks[0] > slurm.MaxTasksPerNode {
		return s.Blame("ntasks ntasks-per-node", "a node runs at most %d tasks", slurm.MaxTasksPerNode)
	}
	return nil
}

// checkRoom drops the candidates that are too small, and refuses a step that the job could never
// hold. It then fills in p.want.Shares, in which only an exact step has processors.
func (p *plan) checkRoom(nodes []Node) error {
	needs := func(tasks int) slurm.Share {
		share := p.size.ShareOf(tasks, len(p.tasks))
		if nodes[0].Room.Memory == 0 {
			share.Memory = 0 // the job has no limit that steps could divide
		}
		return share
	}
	// Any node may become the first of the step, which has the most tasks.
	isTooSmall := func(node int) bool { return !nodes[node].Room.Holds(needs(p.tasks[0])) }
	all := slices.Concat(p.want.Required, p.want.Candidates)
	p.want.Candidates = slices.DeleteFunc(p.want.Candidates, isTooSmall)
	hasTooFew := len(p.want.Required)+len(p.want.Candidates) < len(p.tasks)
	if slices.ContainsFunc(p.want.Required, isTooSmall) || hasTooFew {
		small := nodes[all[slices.IndexFunc(all, isTooSmall)]]
		return p.size.Shortage(needs(p.tasks[0]), small.Room, "the job has")
	}
	for _, tasks := range p.tasks {
		share := needs(tasks)
		if !p.isExact {
			share.CPUs = 0
		}
		p.want.Shares = append(p.want.Shares, share)
	}
	return nil
}

// holdCPUs lets a step that is not exact wait for the processors of its tasks. It may still run on
// all processors of the job.
func (p *plan) holdCPUs(given slurm.Settings, j *job) {
	if p.isExact || given.Has("overlap") || j.TaskCPUs == 0 {
		return
	}
	most := slices.MinFunc(j.Nodes, func(a, b Node) int { return a.Room.CPUs - b.Room.CPUs }).Room.CPUs
	for _, tasks := range p.tasks {
		p.want.CPUs = append(p.want.CPUs, min(tasks*j.TaskCPUs, most))
	}
}

// taskCount returns the number of tasks on all nodes.
func (p *plan) taskCount() (n int) {
	for _, tasks := range p.tasks {
		n += tasks
	}
	return n
}

// gpusOn returns the GPUs of the step on a node. granted are those that the head has chosen.
func (p *plan) gpusOn(node Node, granted []int) (gpus []int) {
	if !p.seesAllGPUs {
		return granted
	}
	for gpu := range node.Room.GPUs {
		gpus = append(gpus, gpu)
	}
	return gpus
}

// tasksOf returns the tasks on one node of the step. gpus are the step's GPUs on that node.
func (p *plan) tasksOf(nodeID int, gpus []int) []task {
	first := 0
	for _, earlier := range p.tasks[:nodeID] {
		first += earlier
	}
	tasks := make([]task, p.tasks[nodeID])
	for local := range tasks {
		tasks[local] = task{ID: first + local, GPUs: p.binding.Select(gpus, local)}
		if p.isCyclic {
			tasks[local].ID = local*len(p.tasks) + nodeID
		}
	}
	return tasks
}

// reportBinding prints the warnings of --gpu-bind for the tasks of one node, and Slurm's lines for
// its word verbose. gpus are the step's GPUs on that node.
func (p *plan) reportBinding(log io.Writer, tasks []task, gpus []int) {
	if len(gpus) == 0 {
		return
	}
	for local, t := range tasks {
		if p.binding.Misses(gpus, local) {
			fmt.Fprintf(log, "srun: warning: --gpu-bind names none of the step's GPUs 0 to %d for task %d, so it gets the first\n",
				len(gpus)-1, t.ID)
		}
		if p.binding.IsVerbose {
			fmt.Fprintf(log, "gpu-bind: usable_gres=0x%X; bit_alloc=0x%X; local_inx=0; global_list=%s; local_list=%[3]s\n",
				maskOf(t.GPUs), maskOf(gpus), joinNumbers(t.GPUs))
		}
	}
}

func maskOf(gpus []int) (mask uint64) {
	for _, gpu := range gpus {
		mask |= 1 << uint(gpu)
	}
	return mask
}

// variables returns the SLURM_* variables that all tasks of the step share. own is srun's node.
func (p *plan) variables(given slurm.Settings, step int, nodes []Node, own Node) variables {
	env := variables{}
	env.set(step, stepVariable, "SLURM_STEPID")
	env.set(namesOf(nodes), "SLURM_STEP_NODELIST")
	env.set(len(nodes), "SLURM_STEP_NUM_NODES")
	env.set(p.taskCount(), "SLURM_STEP_NUM_TASKS")
	env.set(slurm.FoldCounts(p.tasks), "SLURM_STEP_TASKS_PER_NODE")
	env.set(own.Address, "SLURM_LAUNCH_NODE_IPADDR", "SLURM_SRUN_COMM_HOST")
	if !given.Has("preserve-env") {
		env.set(len(nodes), "SLURM_NNODES")
		env.set(p.taskCount(), "SLURM_NTASKS", "SLURM_NPROCS")
		env.set(slurm.FoldCounts(p.tasks), "SLURM_TASKS_PER_NODE")
	}
	for _, name := range []string{"ntasks-per-node", "cpus-per-task", "job-name"} {
		isIgnored := name == "ntasks-per-node" && p.tasks[0] > p.size.TasksPerNode
		if given.Has(name) && !isIgnored {
			env.set(given.Value(name), "SLURM_"+strings.ToUpper(strings.ReplaceAll(name, "-", "_")))
		}
	}
	return env
}

func namesOf(nodes []Node) string {
	var names []string
	for _, n := range nodes {
		names = append(names, n.Name)
	}
	return slurm.FoldHosts(names)
}
