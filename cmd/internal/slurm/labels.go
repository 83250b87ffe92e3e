package slurm

import (
	"maps"
	"slices"
	"strings"
)

// Labels of hosts that options select by.
const (
	PartitionLabel = "partition"
	GPULabel       = "gpu"
)

// DefaultPartition is the partition of hosts without PartitionLabel. Unless the cluster has the
// setting default-partition, it is also that of jobs that name none.
const DefaultPartition = "all"

// DefaultQOS is the QOS of jobs that name none.
const DefaultQOS = "normal"

// maxLabelSets bounds the alternative sets of labels that are tried for a job.
const maxLabelSets = 64

// labelSet is labels that a host must have together.
type labelSet = map[string]string

// ApplyDefaultPartition gives a job without --partition the cluster's default, which may be empty.
func (s *Size) ApplyDefaultPartition(partition string) {
	if partition != "" && s.given.Value("partition") == "" {
		setting := Setting{Option: SbatchOptions().Named("partition"), Value: partition, Origin: "the cluster setting default-partition"}
		s.given = append(slices.Clip(s.given), setting)
		s.defaultPartition = partition
	}
}

// labelSets turns --partition, the GPU type and --constraint into alternative sets of labels. A
// host must match one set. Without these options it returns one empty set, which fits any host.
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
		return nil, nil, setting.Errorf("invalid partition specified: no host has a partition label with that value; see 'muster sinfo'")
	}
	if s.GPUType != "" {
		models := labelsWhere(pool, func(key, value string) bool { return key == GPULabel && isModel(value, s.GPUType) })
		sets = combine(sets, models)
		if len(sets) == 0 {
			return nil, nil, s.gpuTypeSetting.Errorf("no host has that type in its gpu label: omit the type, or see 'muster hosts'")
		}
	}
	if setting, _ := s.given.Last("constraint"); setting.Value != "" {
		if strings.ContainsAny(setting.Value, "*()") {
			return nil, nil, setting.Errorf("Muster does not support counts or parentheses in a constraint: join features with & or |")
		}
		sets = combine(sets, constraintSets(pool, setting.Value))
		if len(sets) == 0 {
			return nil, nil, setting.Errorf("no host has a label with that key or value; see 'muster hosts'")
		}
	}
	return sets, notes, nil
}

// constraintSets returns the label sets for a constraint such as "a100&ib|h100". Each feature is a
// label's key, its value, KEY=VALUE or a GPU model. A comma means "&".
func constraintSets(pool []Host, constraint string) (sets []labelSet) {
	for _, alternative := range strings.SplitN(strings.Trim(constraint, "[]"), "|", maxLabelSets) {
		together := []labelSet{{}}
		for _, feature := range strings.SplitN(strings.ReplaceAll(alternative, ",", "&"), "&", maxLabelSets) {
			together = combine(together, labelsWhere(pool, func(key, value string) bool {
				namesModel := key == GPULabel && isModel(value, feature)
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
	// The vendor's name is optional in the label.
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

// combine merges each set of first with each set of second, up to maxLabelSets. It skips pairs that
// give one key different values.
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
