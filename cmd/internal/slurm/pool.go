package slurm

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sort"
)

// A job has one number of nodes and one set of labels for life, so sbatch chooses both:
//
//  1. --partition, --constraint and a type of GPU give sets of labels, of which any one will do.
//  2. Each set gets the fewest nodes that its hosts can hold. A range in --nodes gets more if so
//     many hosts are free.
//  3. The first set wins whose hosts are free now, or else the first that has enough hosts.
//
// As under Slurm, a job is refused if no host could hold one of its nodes. If the pool only has too
// few hosts, the job waits for more.
//
// These rules first see only the hosts and GPUs that can run the job now. If those are too few,
// they also see the hosts that are closed and the GPUs that are out, since these may return. If
// the job is still refused, they see the whole pool, since an agent may get what it lacks.
//
// A host before a planned drain may take the job now, but not after a wait. So at first only its
// free room counts, and its capacity only if the job fits nowhere else.
//
// For example, --gpus=12 on hosts with 8 GPUs gets 2 nodes with 6 each. With only one such host
// it is refused: a job that gives --gpus without --nodes does not wait for the pool to grow.

// Host is a host of the pool.
type Host struct {
	Name       string
	Labels     map[string]string
	Room, Free Share // the host's capacity, and the unused part of it
	// GPUsOut is the number of GPUs in Room that get no work.
	GPUsOut int
	// IsClosed means that the host does not take the job, as when it is lost or is drained too soon.
	IsClosed bool
	// WillClose means that a drain is planned, so the host may not take the job after a wait.
	WillClose bool
	// IsUnsuited means that it serves another team, or lacks a label or feature that the job needs
	// beyond the options of Slurm.
	IsUnsuited bool
	// Domain must be the same for all nodes of the job, as with '#MUSTER --same rack'.
	Domain string
}

// Placement is the size of a job, and the labels of its hosts.
type Placement struct {
	Nodes  int
	Labels map[string]string
	// Notes are for the user. SiteNotes are about options that mean nothing in this pool.
	Notes, SiteNotes []string

	supply supply
}

// supply is how well a pool provides the hosts of a placement. A greater value is better.
type supply int

const (
	tooFewHosts supply = iota
	enoughHosts
	enoughFreeHosts
)

// Place returns the placement of a job on a pool. An empty pool takes any job.
func (s Size) Place(pool []Host) (Placement, error) {
	least, most, err := s.nodeRange()
	if err != nil {
		return Placement{}, err
	}
	sets, siteNotes, err := s.labelSets(pool)
	if err != nil {
		return Placement{}, err
	}
	var notes []string
	if least < s.MinNodes {
		notes = append(notes, fmt.Sprintf("Warning: can't run %d processes on %d nodes, setting nnodes to %[1]d", least, s.MinNodes))
	}
	if len(pool) == 0 {
		return Placement{Nodes: least, Labels: sets[0], Notes: notes, SiteNotes: siteNotes}, nil
	}
	excludeNote, err := s.checkNames(pool)
	if err != nil {
		return Placement{}, err
	}
	if excludeNote != "" {
		notes = append(notes, excludeNote)
	}
	best, err := s.placeOnUsable(pool, sets, least, most)
	if err != nil {
		return Placement{}, err
	}
	if len(sets) > 1 {
		notes = append(notes, "several kinds of host match; the job uses those with "+printLabels(best.Labels))
	}
	if gpus := best.Nodes * ceilDiv(s.GPUs, best.Nodes); gpus > s.GPUs {
		notes = append(notes, fmt.Sprint("all nodes get the same number of GPUs, so the job takes ", gpus))
	}
	best.Notes = append(notes, best.Notes...)
	best.SiteNotes = siteNotes
	return best, nil
}

// placeOnUsable sizes the job for the hosts that can run it now, or else for those that may later.
func (s Size) placeOnUsable(pool []Host, sets []labelSet, least, most int) (Placement, error) {
	sure, ready, suited := domains{}, domains{}, domains{}
	for _, h := range pool {
		if h.IsUnsuited {
			continue
		}
		if s.WantsAllMemory() && h.Free.Memory < h.Room.Memory {
			h.Free = Share{}
		}
		suited[h.Domain] = append(suited[h.Domain], h)
		if h.IsClosed {
			continue
		}
		h.Room.GPUs -= h.GPUsOut
		ready[h.Domain] = append(ready[h.Domain], h)
		if h.WillClose {
			h.Room = h.Free
		}
		sure[h.Domain] = append(sure[h.Domain], h)
	}
	for _, hosts := range []domains{sure, ready} {
		if p, _ := s.placeOnBest(hosts, sets, least, most); p.supply > tooFewHosts {
			return p, nil
		}
	}
	p, err := s.placeOnBest(suited, sets, least, most)
	if p.Nodes == 0 {
		p, err = s.placeOnBest(domains{"": pool}, sets, least, most)
	}
	if p.supply > tooFewHosts {
		p.Notes = append(p.Notes, "too few suitable hosts are available to the job now, so it may wait; see 'muster explain'")
	}
	return p, err
}

// domains has hosts by their Domain.
type domains map[string][]Host

// placeOnBest chooses among sets of labels and domains, by rule 3 above. The result has no nodes
// if there are no hosts, or all refuse the job.
func (s Size) placeOnBest(hosts domains, sets []labelSet, least, most int) (best Placement, refusal error) {
	names := slices.Sorted(maps.Keys(hosts))
	for _, labels := range sets {
		for _, domain := range names {
			p, err := s.placeOn(s.candidates(hosts[domain], labels, least), least, most)
			refusal = cmp.Or(refusal, err)
			if err == nil && (best.Nodes == 0 || p.supply > best.supply) {
				best = p
				best.Labels = labels
			}
		}
	}
	if best.Nodes == 0 {
		return Placement{}, refusal
	}
	return best, nil
}

// nodeRange returns the numbers of nodes that the options allow.
func (s Size) nodeRange() (least, most int, _ error) {
	least = cmp.Or(s.MinNodes, len(s.Hosts), 1)
	most = cmp.Or(s.MaxNodes, max(least, s.Tasks, s.GPUs))
	if s.Tasks > 0 {
		least, most = min(least, s.Tasks), min(most, s.Tasks)
		perNode := min(cmp.Or(s.TasksPerNode, MaxTasksPerNode), MaxTasksPerNode)
		least = max(least, ceilDiv(s.Tasks, perNode))
	}
	if s.GPUsPerNode > 0 {
		least = max(least, ceilDiv(s.GPUs, s.GPUsPerNode))
	}
	most = min(most, MaxNodes)
	switch {
	case s.TasksPerNode > MaxTasksPerNode:
		return 0, 0, s.Blame("ntasks-per-node", "a node runs at most %d tasks", MaxTasksPerNode)
	case least > most:
		return 0, 0, s.Blame("ntasks gpus nodelist nodefile", "that needs %d nodes, and the job may have only %d", least, most)
	}
	return least, most, nil
}

// checkNames refuses a required host that is unknown or also excluded. An unknown host in --exclude
// only gets a note, since it may have left the pool for a while.
func (s Size) checkNames(pool []Host) (note string, _ error) {
	known := map[string]bool{}
	for _, h := range pool {
		known[h.Name] = true
	}
	for _, name := range s.Hosts {
		if !known[name] {
			return "", s.Blame("nodelist nodefile", "the pool has no host %.80q; see 'muster hosts'", name)
		}
		if _, isAvoided := slices.BinarySearch(s.Excluded, name); isAvoided {
			return "", s.Blame("exclude", "the job also requires %.80q", name)
		}
	}
	if i := slices.IndexFunc(s.Excluded, func(name string) bool { return !known[name] }); i >= 0 {
		note = s.Blame("exclude", "the pool has no host %.80q", s.Excluded[i]).Error()
	}
	return note, nil
}

// candidates returns the hosts that have the labels and are not excluded. If --nodelist names
// enough hosts for all nodes, only those hosts qualify.
func (s Size) candidates(pool []Host, labels map[string]string, nodes int) []Host {
	namedSuffice := len(s.Hosts) >= nodes
	return slices.DeleteFunc(slices.Clone(pool), func(h Host) bool {
		_, isNamed := slices.BinarySearch(s.Hosts, h.Name)
		_, isAvoided := slices.BinarySearch(s.Excluded, h.Name)
		return isAvoided || (namedSuffice && !isNamed) || !hasLabels(h.Labels, labels)
	})
}

// placeOn chooses a number of nodes from least to most for the given hosts, by rule 2 above.
func (s Size) placeOn(hosts []Host, least, most int) (Placement, error) {
	if len(hosts) == 0 {
		const conditions = "nodelist nodefile exclude constraint partition"
		if s.defaultPartition != "" {
			return Placement{}, s.Blame(conditions, "no host of the default partition %s meets all conditions of the job; "+
				"give --partition, or see 'muster hosts'", s.defaultPartition)
		}
		return Placement{}, s.Blame(conditions, "no host meets all conditions of the job; see 'muster hosts'")
	}
	capacities, free := map[Share]int{}, map[Share]int{} // the number of hosts of each size
	for _, h := range hosts {
		capacities[h.Room]++
		free[h.Free]++
	}
	// fitting counts the hosts that could hold one node of a job with that number of nodes.
	fitting := func(kinds map[Share]int, nodes int) (n int) {
		share := s.ShareOn(nodes)
		for room, count := range kinds {
			if room.Holds(share) {
				n += count
			}
		}
		return n
	}
	// A node's share does not grow as the job gets more nodes, which allows a binary search.
	fewest := least + sort.Search(most-least+1, func(i int) bool { return fitting(capacities, least+i) > 0 })
	if fewest > most {
		return Placement{}, s.Shortage(s.ShareOn(most), nearest(hosts, s.ShareOn(most)), "the largest host has")
	}
	most = min(most, len(hosts))
	isRange := s.MinNodes < s.MaxNodes
	for nodes := most; isRange && nodes >= fewest; nodes-- {
		if fitting(free, nodes) >= nodes {
			return Placement{Nodes: nodes, supply: enoughFreeHosts}, nil
		}
	}
	for nodes := fewest; nodes <= most; nodes++ {
		if fitting(free, nodes) >= nodes {
			return Placement{Nodes: nodes, supply: enoughFreeHosts}, nil
		}
		if fitting(capacities, nodes) >= nodes {
			return Placement{Nodes: nodes, supply: enoughHosts}, nil
		}
	}
	shortage := s.Blame("nodes ntasks gpus", "that needs %d hosts, and the pool has %d that fit", fewest, fitting(capacities, fewest))
	if s.GPUs > 0 && s.MinNodes == 0 {
		return Placement{}, shortage
	}
	note := shortage.Error() + ", so the job waits for more"
	return Placement{Nodes: fewest, supply: tooFewHosts, Notes: []string{note}}, nil
}

// nearest returns the capacity of the host closest to a share: by GPUs, processors, then memory.
func nearest(hosts []Host, share Share) Share {
	return slices.MaxFunc(hosts, func(a, b Host) int {
		return cmp.Or(
			cmp.Compare(min(a.Room.GPUs, share.GPUs), min(b.Room.GPUs, share.GPUs)),
			cmp.Compare(min(a.Room.CPUs, share.CPUs), min(b.Room.CPUs, share.CPUs)),
			cmp.Compare(a.Room.Memory, b.Room.Memory))
	}).Room
}
