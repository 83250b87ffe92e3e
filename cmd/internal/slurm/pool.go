package slurm

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sort"
	"strings"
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
// For example, --gpus=12 on hosts with 8 GPUs gets 2 nodes with 6 each. With only one such host
// it is refused: a job that gives --gpus without --nodes does not wait for the pool to grow.

// Labels of hosts that options select by.
const (
	PartitionLabel = "partition"
	gpuLabel       = "gpu"
)

// DefaultPartition is that of hosts without the label, and of jobs that name none.
const DefaultPartition = "all"

// maxLabelSets bounds the alternatives that the options of a job are tried with.
const maxLabelSets = 64

// Host is a host of the pool.
type Host struct {
	Name       string
	Labels     map[string]string
	Room, Free Share
}

// Placement is the size of a job, and the labels of its hosts.
type Placement struct {
	Nodes  int
	Labels map[string]string
	// Notes are for the user.
	Notes []string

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
	sets, notes, err := s.labelSets(pool)
	if err != nil {
		return Placement{}, err
	}
	if least < s.MinNodes {
		notes = append(notes, fmt.Sprintf("Warning: can't run %d processes on %d nodes, setting nnodes to %[1]d", least, s.MinNodes))
	}
	if len(pool) == 0 {
		return Placement{Nodes: least, Labels: sets[0], Notes: notes}, nil
	}
	typo, err := s.checkNames(pool)
	if err != nil {
		return Placement{}, err
	}
	if typo != "" {
		notes = append(notes, typo)
	}
	var best Placement
	var refusal error
	for _, labels := range sets {
		p, err := s.placeOn(s.candidates(pool, labels, least), least, most)
		refusal = cmp.Or(refusal, err)
		if err == nil && (best.Nodes == 0 || p.supply > best.supply) {
			best = p
			best.Labels = labels
		}
	}
	if best.Nodes == 0 {
		return Placement{}, refusal
	}
	if len(sets) > 1 {
		notes = append(notes, "of the kinds of host that would do, the job gets those with "+printLabels(best.Labels))
	}
	if gpus := best.Nodes * ceilDiv(s.GPUs, best.Nodes); gpus > s.GPUs {
		notes = append(notes, fmt.Sprint("all nodes get the same number of GPUs, so the job takes ", gpus))
	}
	best.Notes = append(notes, best.Notes...)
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
		return 0, 0, s.Blame("ntasks gpus nodelist", "that needs %d nodes, and the job may have only %d", least, most)
	}
	return least, most, nil
}

// checkNames refuses a required host that the pool lacks. An avoided one only gets a note, since
// it may have left for a while.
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

// candidates returns the hosts that a job with at least so many nodes may have.
func (s Size) candidates(pool []Host, labels map[string]string, nodes int) []Host {
	namedSuffice := len(s.Hosts) >= nodes
	return slices.DeleteFunc(slices.Clone(pool), func(h Host) bool {
		_, isNamed := slices.BinarySearch(s.Hosts, h.Name)
		_, isAvoided := slices.BinarySearch(s.Excluded, h.Name)
		return isAvoided || (namedSuffice && !isNamed) || !hasLabels(h.Labels, labels)
	})
}

// placeOn chooses a number of nodes for some hosts.
func (s Size) placeOn(hosts []Host, least, most int) (Placement, error) {
	if len(hosts) == 0 {
		return Placement{}, s.Blame("nodelist exclude constraint partition", "no host meets all conditions of the job; see 'muster hosts'")
	}
	rooms, free := map[Share]int{}, map[Share]int{} // a pool has few kinds of host
	for _, h := range hosts {
		rooms[h.Room]++
		free[h.Free]++
	}
	// holding counts the hosts that could hold one node, if the job had so many nodes.
	holding := func(kinds map[Share]int, nodes int) (n int) {
		share := s.ShareOn(nodes)
		for room, count := range kinds {
			if room.Holds(share) {
				n += count
			}
		}
		return n
	}
	// A node's share does not grow as the job gets more nodes, which allows a binary search.
	fewest := least + sort.Search(most-least+1, func(i int) bool { return holding(rooms, least+i) > 0 })
	if fewest > most {
		return Placement{}, s.Shortage(s.ShareOn(most), nearest(hosts, s.ShareOn(most)), "the largest host has")
	}
	most = min(most, len(hosts))
	isRange := s.MinNodes < s.MaxNodes
	for nodes := most; isRange && nodes >= fewest; nodes-- {
		if holding(free, nodes) >= nodes {
			return Placement{Nodes: nodes, supply: enoughFreeHosts}, nil
		}
	}
	for nodes := fewest; nodes <= most; nodes++ {
		if holding(free, nodes) >= nodes {
			return Placement{Nodes: nodes, supply: enoughFreeHosts}, nil
		}
		if holding(rooms, nodes) >= nodes {
			return Placement{Nodes: nodes, supply: enoughHosts}, nil
		}
	}
	shortage := s.Blame("nodes ntasks gpus", "that needs %d hosts, and the pool has %d that fit", fewest, holding(rooms, fewest))
	if s.GPUs > 0 && s.MinNodes == 0 {
		return Placement{}, shortage
	}
	note := shortage.Error() + ", so the job waits for more"
	return Placement{Nodes: fewest, supply: tooFewHosts, Notes: []string{note}}, nil
}

// nearest returns the room of the host that comes closest to a share, GPUs first.
func nearest(hosts []Host, share Share) Share {
	return slices.MaxFunc(hosts, func(a, b Host) int {
		return cmp.Or(
			cmp.Compare(min(a.Room.GPUs, share.GPUs), min(b.Room.GPUs, share.GPUs)),
			cmp.Compare(min(a.Room.CPUs, share.CPUs), min(b.Room.CPUs, share.CPUs)),
			cmp.Compare(a.Room.Memory, b.Room.Memory))
	}).Room
}

// labelSet is labels that a host must have together.
type labelSet = map[string]string

// labelSets returns at least one set of labels that meets the options.
func (s Size) labelSets(pool []Host) (sets []labelSet, notes []string, err error) {
	sets = []labelSet{{}}
	setting, _ := s.given.Last("partition")
	wanted := strings.Split(setting.Value, ",")
	named := labelsWhere(pool, func(key, value string) bool { return key == PartitionLabel && slices.Contains(wanted, value) })
	switch {
	case len(named) > 0:
		sets = named
	case setting.Value == "" || slices.Contains(wanted, DefaultPartition):
	case len(labelsWhere(pool, func(key, _ string) bool { return key == PartitionLabel })) == 0:
		notes = append(notes, "--partition has no effect, since no host has the label partition")
	default:
		return nil, nil, setting.Errorf("invalid partition specified: no host has that as its label partition; see 'muster sinfo'")
	}
	if s.GPUType != "" {
		models := labelsWhere(pool, func(key, value string) bool { return key == gpuLabel && isModel(value, s.GPUType) })
		sets = combine(sets, models)
		if len(sets) == 0 {
			return nil, nil, s.typedBy.Errorf("no host has that type in its label gpu: omit the type, or see 'muster hosts'")
		}
	}
	if setting, _ := s.given.Last("constraint"); setting.Value != "" {
		if strings.ContainsAny(setting.Value, "*()") {
			return nil, nil, setting.Errorf("Muster has no counts and parentheses here: join features with & or |")
		}
		sets = combine(sets, constraintSets(pool, setting.Value))
		if len(sets) == 0 {
			return nil, nil, setting.Errorf("no host has that as the key or the value of a label; see 'muster hosts'")
		}
	}
	return sets, notes, nil
}

// constraintSets reads features such as "a100&ib|h100". Each is a key, a value or KEY=VALUE.
func constraintSets(pool []Host, constraint string) (sets []labelSet) {
	for _, alternative := range strings.SplitN(strings.Trim(constraint, "[]"), "|", maxLabelSets) {
		together := []labelSet{{}}
		for _, feature := range strings.SplitN(strings.ReplaceAll(alternative, ",", "&"), "&", maxLabelSets) {
			together = combine(together, labelsWhere(pool, func(key, value string) bool {
				namesModel := key == gpuLabel && isModel(value, feature)
				return feature == key || feature == value || feature == key+"="+value || namesModel
			}))
		}
		sets = append(sets, together...)
	}
	return sets
}

// isModel reports whether a label such as "a100-sxm4-80gb" has all words of a type such as "A100".
func isModel(label, model string) bool {
	words := func(text string) []string {
		return strings.FieldsFunc(strings.ToLower(text), func(r rune) bool { return strings.ContainsRune("-_ ", r) })
	}
	isMissing := func(word string) bool { return word != "nvidia" && !slices.Contains(words(label), word) }
	return len(words(model)) > 0 && !slices.ContainsFunc(words(model), isMissing)
}

// labelsWhere returns each matching label of a pool once, as a set of its own.
func labelsWhere(pool []Host, matches func(key, value string) bool) (sets []labelSet) {
	found := map[string]labelSet{}
	for _, h := range pool {
		for key, value := range h.Labels {
			if matches(key, value) {
				found[key+"="+value] = labelSet{key: value}
			}
		}
	}
	for _, label := range slices.Sorted(maps.Keys(found)) {
		sets = append(sets, found[label])
	}
	return sets
}

// combine returns the unions of a set from each list, except those that contradict themselves.
func combine(first, second []labelSet) (sets []labelSet) {
	for _, a := range first {
		for _, b := range second {
			union := maps.Clone(a)
			maps.Copy(union, b)
			if hasLabels(union, a) && len(sets) < maxLabelSets {
				sets = append(sets, union)
			}
		}
	}
	return sets
}

func hasLabels(have, want labelSet) bool {
	for key, value := range want {
		if own, ok := have[key]; !ok || own != value {
			return false
		}
	}
	return true
}

func printLabels(labels labelSet) string {
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		pairs = append(pairs, key+"="+labels[key])
	}
	return strings.Join(pairs, ",")
}
