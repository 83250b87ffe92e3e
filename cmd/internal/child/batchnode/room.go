package batchnode

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
)

// A step that asks for GPUs, --exact or --exclusive holds its share of each of its nodes, and waits
// until that is free. --cpus-per-task implies --exact. Any other step holds only the processors of
// its tasks, unless a task of another step or a visitor has started it. With --overlap, a step
// starts at once, and holds nothing.
//
// Where a step has a choice, it gets the nodes with the fewest steps. So steps that a script starts
// in the background spread over the job, as they do under Slurm.
//
// A step avoids GPUs that are out of service, and waits for sound ones. Only if its nodes have too
// few of those does it get the others, with a warning. Among equally good GPUs, it gets those that
// are closest to each other.

// maxStepsOfNode bounds the steps that run on a node at once, since each costs it threads and open
// files. Further steps wait, even if they overlap.
const maxStepsOfNode = 512

var errEnding = errors.New("the job is ending")

// ClosestGPUs chooses count of some free GPUs, as fsm.ClosestGPUs does. The agent imports this
// package, and must not depend on the state machine.
type ClosestGPUs func(positions []*musterv1.GPULocality, free []int, count int) []int

// room tracks the free processors, GPUs and memory on the nodes of a job.
type room struct {
	closest ClosestGPUs

	mu      sync.Mutex
	nodes   []nodeRoom
	steps   int           // the number of the next step
	changed chan struct{} // closed and replaced when a waiting step may fit
}

type nodeRoom struct {
	free      slurm.Share
	heldGPU   []bool
	positions []*musterv1.GPULocality // of each GPU; nil elements are unknown
	gpusOut   GPUSet
	steps     int
}

// A GPUSet has bit i set for the job's GPU with the index i on a node.
type GPUSet uint64

func (s GPUSet) has(gpu int) bool { return gpu >= 0 && s>>gpu&1 != 0 }

// soundGPUs counts the GPUs in service, and those of them that no step holds.
func (n *nodeRoom) soundGPUs() (all, free int) {
	for gpu, isHeld := range n.heldGPU {
		if n.gpusOut.has(gpu) {
			continue
		}
		all++
		if !isHeld {
			free++
		}
	}
	return all, free
}

func newRoom(nodes []Node, closest ClosestGPUs) *room {
	r := &room{closest: closest, changed: make(chan struct{})}
	for _, n := range nodes {
		positions := make([]*musterv1.GPULocality, n.Room.GPUs)
		copy(positions, n.GPUPositions)
		r.nodes = append(r.nodes, nodeRoom{free: n.Room, heldGPU: make([]bool, n.Room.GPUs), positions: positions})
	}
	return r
}

// reserve waits until a step fits, or ctx ends. It calls onWait once if the step has to wait.
func (r *room) reserve(ctx context.Context, w want, onWait func()) (_ grant, release func(), _ error) {
	isForeign := func(node int) bool { return node < 0 || node >= len(r.nodes) }
	namesForeignNode := slices.ContainsFunc(slices.Concat(w.Required, w.Candidates), isForeign)
	hasOddCPUs := len(w.CPUs) != 0 && len(w.CPUs) != len(w.Shares)
	if len(w.Shares) == 0 || len(w.Required) > len(w.Shares) || namesForeignNode || hasOddCPUs {
		return grant{}, nil, errors.New("the job has no such nodes")
	}
	onWait = sync.OnceFunc(onWait)
	for ctx.Err() == nil {
		r.mu.Lock()
		g, isGranted := r.take(w)
		changed := r.changed
		r.mu.Unlock()
		if isGranted {
			return g, func() { r.release(w, g) }, nil
		}
		onWait()
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return grant{}, nil, errEnding
}

// take grants a step if enough nodes have room for its largest share, Shares[0]. r.mu must be held.
func (r *room) take(w want) (g grant, isGranted bool) {
	gpus := w.Shares[0].GPUs
	isBusy := func(node int) bool {
		sound, free := r.nodes[node].soundGPUs()
		awaitsSoundGPUs := free < gpus && gpus <= sound
		lacksRoom := !w.Overlaps && (awaitsSoundGPUs || !r.nodes[node].free.Holds(w.Shares[0]))
		lacksCPUs := len(w.CPUs) > 0 && r.nodes[node].free.CPUs < w.CPUs[0]
		return lacksRoom || lacksCPUs || r.nodes[node].steps >= maxStepsOfNode
	}
	others := slices.DeleteFunc(slices.Clone(w.Candidates), func(node int) bool {
		sound, _ := r.nodes[node].soundGPUs()
		return sound < gpus
	})
	if len(w.Required)+len(others) < len(w.Shares) {
		others = slices.Clone(w.Candidates)
	}
	others = slices.DeleteFunc(others, isBusy)
	slices.SortStableFunc(others, func(a, b int) int { return cmp.Compare(r.nodes[a].steps, r.nodes[b].steps) })
	g.Nodes = slices.Concat(w.Required, others)
	if len(g.Nodes) < len(w.Shares) || slices.ContainsFunc(w.Required, isBusy) {
		return grant{}, false
	}
	g.Nodes = g.Nodes[:len(w.Shares)]
	slices.Sort(g.Nodes)
	for i, node := range g.Nodes {
		g.GPUs = append(g.GPUs, r.nodes[node].chooseGPUs(w.Shares[i].GPUs, w.Overlaps, r.closest))
		if out := r.nodes[node].gpusOut; out != 0 {
			if g.GPUsOut == nil {
				g.GPUsOut = map[int]GPUSet{}
			}
			g.GPUsOut[node] = out
		}
	}
	g.Step = r.steps
	r.steps++
	r.account(w, g, addStep)
	return g, true
}

// chooseGPUs prefers sound GPUs, and then free ones. Only an overlapping step gets held GPUs.
func (n *nodeRoom) chooseGPUs(count int, overlaps bool, closest ClosestGPUs) (chosen []int) {
	type kind struct{ isOut, isHeld bool }
	for _, wanted := range []kind{{}, {isHeld: true}, {isOut: true}, {isOut: true, isHeld: true}} {
		if wanted.isHeld && !overlaps {
			continue
		}
		var candidates []int
		for gpu, isHeld := range n.heldGPU {
			if wanted == (kind{n.gpusOut.has(gpu), isHeld}) {
				candidates = append(candidates, gpu)
			}
		}
		if taken := min(count-len(chosen), len(candidates)); taken > 0 {
			chosen = append(chosen, closest(n.positions, candidates, taken)...)
		}
	}
	slices.Sort(chosen)
	return chosen
}

// These are the signs for account.
const addStep, removeStep = 1, -1

// account adds a step to its nodes, or removes it.
func (r *room) account(w want, g grant, sign int) {
	for i, node := range g.Nodes {
		n, share := &r.nodes[node], w.Shares[i]
		n.steps += sign
		if len(w.CPUs) > 0 {
			n.free.CPUs -= sign * w.CPUs[i]
		}
		if w.Overlaps {
			continue
		}
		n.free.CPUs -= sign * share.CPUs
		n.free.GPUs -= sign * share.GPUs
		n.free.Memory -= sign * share.Memory
		for _, gpu := range g.GPUs[i] {
			n.heldGPU[gpu] = sign == addStep
		}
	}
}

func (r *room) release(w want, g grant) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.account(w, g, removeStep)
	r.wakeSteps()
}

func (r *room) setGPUsOut(node int, out GPUSet) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.nodes[node].gpusOut = out
	r.wakeSteps()
}

// wakeSteps lets the waiting steps try again. r.mu must be held.
func (r *room) wakeSteps() {
	close(r.changed)
	r.changed = make(chan struct{})
}
