package scheduler

import (
	"maps"
	"slices"
	"unique"

	"muster/fsm"
)

// Slurm's commands list a waiting job under the partitions in which it could run. A partition is a
// label of hosts, and has no other meaning here.

const partitionLabel = "partition"

// Partitions returns JobSummary.possible_partitions for the world at an index of the queue. The
// caller must not change the result.
func (r *Result) Partitions(i int) []string { return r.partitionsOf(r.Queue[i].world) }

// PartitionsOfRole is Partitions for a replica of a role, which need not be in the queue.
func (r *Result) PartitionsOfRole(role fsm.FutureRole) []string {
	r = r.withPass()
	if r.pass == nil {
		return nil
	}
	return r.partitionsOf(newUnplaced(role.Record, nil, r.pass.settings))
}

func (r *Result) partitionsOf(w *world) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.pass
	if r.partitions == nil {
		r.partitions = map[unique.Handle[kind]][]string{}
		r.hasPartitions = slices.ContainsFunc(p.inOrder, func(n *node) bool { return n.partition() != p.inOrder[0].partition() })
	}
	known, isKnown := r.partitions[w.kind]
	if isKnown || !r.hasPartitions {
		return known
	}
	found := map[string]bool{}
	for _, n := range p.labelled(w) {
		if !found[n.partition()] && !r.pass.hindranceOn(w, n).isLasting() {
			found[n.partition()] = true
		}
	}
	names := slices.Sorted(maps.Keys(found))
	if w.isPlain() {
		r.partitions[w.kind] = names
	}
	return names
}

func (n *node) partition() string {
	name, _ := fsm.LabelValue(n.Labels, partitionLabel)
	return name
}
