package batchnode

import (
	"slices"
	"sync"

	"muster/cmd/internal/sys/proc"
)

// If the agent has pinned a node, the tasks of a step divide the step's share of its CPUs evenly.
// That share is all CPUs of the node, unless the step is exact (plan.go). Steps may overlap, so a
// task gets the CPUs on which the fewest other tasks run.
//
// For example, a node has 8 CPUs. `srun -n 4` gives each task 2. Two steps of `srun -n 1 -c 3` get
// 3 each, apart from each other. With --cpu-bind=none or --overcommit, all tasks see all 8.

// taskCPUs counts the tasks on each CPU of a node.
type taskCPUs struct {
	mu    sync.Mutex
	tasks map[int]int // by CPU number
}

// take chooses count of the node's CPUs for a task. The caller calls release when it has ended.
func (t *taskCPUs) take(ofNode proc.CPUs, count int) proc.CPUs {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.tasks == nil {
		t.tasks = map[int]int{}
	}
	leastUsed := slices.Clone(ofNode)
	slices.SortStableFunc(leastUsed, func(a, b int) int { return t.tasks[a] - t.tasks[b] })
	cpus := leastUsed[:min(count, len(leastUsed))]
	for _, cpu := range cpus {
		t.tasks[cpu]++
	}
	return cpus
}

func (t *taskCPUs) release(cpus proc.CPUs) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, cpu := range cpus {
		t.tasks[cpu]--
	}
}

// takeCPUs returns the CPUs of the next task of p; none if it runs on all CPUs of the node.
func (p *part) takeCPUs() proc.CPUs {
	if !p.BindsCPUs {
		return nil
	}
	return p.node.cpus.take(p.node.cfg.CPUs, p.CPUs/len(p.Tasks))
}
