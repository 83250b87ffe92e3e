package cores

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"sync"
	"syscall"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/sys/proc"
)

// Pool has the CPUs that one agent may give to ranks. Safe for concurrent use.
type Pool struct {
	cpus []CPU
	lock func(cpu int) (io.Closer, error)

	mu   sync.Mutex
	held map[int]io.Closer // by CPU number
}

// NewPool returns a pool of some CPUs.
func NewPool(cpus []CPU) *Pool { return &Pool{cpus: cpus, lock: lockCPU, held: map[int]io.Closer{}} }

// Request describes the CPUs that a rank needs.
type Request struct {
	Count int
	// Nodes has the NUMA node of each of its GPUs, as far as known.
	Nodes []int
	// Former has the CPUs on which its parked process waits, and Avoided those of all such processes.
	Former, Avoided proc.CPUs
}

// Take locks and returns the CPUs for a request; nil if too few are free. The CPUs are ordered by
// GPU and by core, so that consecutive ones belong together.
func (p *Pool) Take(r Request) (taken proc.CPUs) {
	defer p.exclusively()()
	if len(r.Former) == r.Count {
		taken = p.lockFirst(r.Former, r.Count)
		if len(taken) == r.Count {
			return taken
		}
		p.unlock(taken)
		taken = nil
	}
	nodes := r.Nodes
	if len(nodes) == 0 {
		nodes = []int{p.emptiestNode()}
	}
	for i, node := range nodes {
		isLastOnNode := i+1 == len(nodes) || nodes[i+1] != node
		if isLastOnNode {
			soFar := r.Count * (i + 1) / len(nodes)
			taken = append(taken, p.lockFirst(p.bestFirst(node, r.Avoided), soFar-len(taken))...)
		}
	}
	if len(taken) < r.Count {
		p.unlock(taken)
		return nil
	}
	return taken
}

// Release gives back the result of Take. p may be nil if cpus is empty.
func (p *Pool) Release(cpus proc.CPUs) {
	if len(cpus) > 0 {
		defer p.exclusively()()
		p.unlock(cpus)
	}
}

// exclusively locks the pool, and delays the forks of this process. A child shares all sockets
// until its exec, so a lock that was closed meanwhile would stay bound.
func (p *Pool) exclusively() (unlock func()) {
	p.mu.Lock()
	syscall.ForkLock.RLock()
	return func() {
		syscall.ForkLock.RUnlock()
		p.mu.Unlock()
	}
}

// free returns the CPUs that this pool has not given out. Other agents may hold some of them.
func (p *Pool) free() []CPU {
	return slices.DeleteFunc(slices.Clone(p.cpus), func(c CPU) bool { return p.held[c.Number] != nil })
}

func (p *Pool) emptiestNode() (emptiest int) {
	freeOn := map[int]int{}
	for _, c := range p.free() {
		freeOn[c.Node]++
		if freeOn[c.Node] > freeOn[emptiest] {
			emptiest = c.Node
		}
	}
	return emptiest
}

// bestFirst returns the free CPUs in the order in which a rank on a node should get them.
func (p *Pool) bestFirst(node int, avoided proc.CPUs) (numbers proc.CPUs) {
	socket := unknown
	isBroken := map[int]bool{} // by core
	for _, c := range p.cpus {
		if c.Node == node {
			socket = c.Socket
		}
		if p.held[c.Number] != nil {
			isBroken[c.Core] = true
		}
	}
	free := p.free()
	slices.SortFunc(free, func(a, b CPU) int {
		return cmp.Or(
			falseFirst(slices.Contains(avoided, a.Number), slices.Contains(avoided, b.Number)),
			falseFirst(a.Node != node, b.Node != node),
			falseFirst(a.Socket != socket, b.Socket != socket),
			falseFirst(isBroken[a.Core], isBroken[b.Core]),
			cmp.Compare(a.Node, b.Node),
			cmp.Compare(a.Core, b.Core),
			cmp.Compare(a.Number, b.Number),
		)
	})
	for _, c := range free {
		numbers = append(numbers, c.Number)
	}
	return numbers
}

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// lockFirst locks up to count candidates in their order, and skips those that are taken.
func (p *Pool) lockFirst(candidates proc.CPUs, count int) (locked proc.CPUs) {
	for _, cpu := range candidates {
		if len(locked) == count {
			break
		}
		if lock, err := p.lock(cpu); err == nil {
			p.held[cpu] = lock
			locked = append(locked, cpu)
		}
	}
	return locked
}

func (p *Pool) unlock(cpus proc.CPUs) {
	for _, cpu := range cpus {
		_ = p.held[cpu].Close()
		delete(p.held, cpu)
	}
}

// lockCPU takes the agents' lock of a CPU, unless a keeper has the other one.
func lockCPU(cpu int) (io.Closer, error) {
	lock, err := keeper.LockName(fmt.Sprintf("@muster-cpu-%d", cpu))
	if err != nil {
		return nil, err
	}
	probe, err := keeper.LockName(keeper.CPULock(cpu))
	if err != nil {
		_ = lock.Close()
		return nil, err
	}
	_ = probe.Close()
	return lock, nil
}
