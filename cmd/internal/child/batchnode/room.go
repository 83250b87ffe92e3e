package batchnode

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"muster/cmd/internal/slurm"
)

// A step that asks for GPUs, --exact or --exclusive holds its share of each of its nodes, and waits
// until that is free. --cpus-per-task implies --exact. Any other step overlaps: it starts at once,
// and holds nothing. With --overlap, every step does.
//
// Where a step has a choice, it gets the nodes with the fewest steps. So steps that a script starts
// in the background spread over the job, as they do under Slurm.

// maxStepsOfNode bounds the steps that run on a node at once, since each costs it threads and open
// files. Further steps wait, even if they overlap.
const maxStepsOfNode = 512

var errEnding = errors.New("the job is ending")

// room tracks the free processors, GPUs and memory on the nodes of a job.
type room struct {
	mu      sync.Mutex
	nodes   []nodeRoom
	steps   int           // the number of the next step
	changed chan struct{} // closed and replaced when a step has ended
}

type nodeRoom struct {
	free    slurm.Share
	heldGPU []bool
	steps   int
}

func newRoom(nodes []Node) *room {
	r := &room{changed: make(chan struct{})}
	for _, n := range nodes {
		r.nodes = append(r.nodes, nodeRoom{free: n.Room, heldGPU: make([]bool, n.Room.GPUs)})
	}
	return r
}

// reserve waits until a step fits, or ctx ends. It calls onWait once if the step has to wait.
func (r *room) reserve(ctx context.Context, w want, onWait func()) (_ grant, release func(), _ error) {
	isForeign := func(node int) bool { return node < 0 || node >= len(r.nodes) }
	namesForeignNode := slices.ContainsFunc(slices.Concat(w.Required, w.Candidates), isForeign)
	if len(w.Shares) == 0 || len(w.Required) > len(w.Shares) || namesForeignNode {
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
	isBusy := func(node int) bool {
		lacksRoom := !w.Overlaps && !r.nodes[node].free.Holds(w.Shares[0])
		return lacksRoom || r.nodes[node].steps >= maxStepsOfNode
	}
	others := slices.DeleteFunc(slices.Clone(w.Candidates), isBusy)
	slices.SortStableFunc(others, func(a, b int) int { return cmp.Compare(r.nodes[a].steps, r.nodes[b].steps) })
	g.Nodes = slices.Concat(w.Required, others)
	if len(g.Nodes) < len(w.Shares) || slices.ContainsFunc(w.Required, isBusy) {
		return grant{}, false
	}
	g.Nodes = g.Nodes[:len(w.Shares)]
	slices.Sort(g.Nodes)
	for i, node := range g.Nodes {
		g.GPUs = append(g.GPUs, r.nodes[node].chooseGPUs(w.Shares[i].GPUs))
	}
	g.Step = r.steps
	r.steps++
	r.account(w, g, addStep)
	return g, true
}

// chooseGPUs picks free GPUs first, and then held GPUs, which only an overlapping step can need.
func (n *nodeRoom) chooseGPUs(count int) (chosen []int) {
	for _, takesHeld := range []bool{false, true} {
		for gpu, isHeld := range n.heldGPU {
			if isHeld == takesHeld && len(chosen) < count {
				chosen = append(chosen, gpu)
			}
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
	close(r.changed)
	r.changed = make(chan struct{})
}
