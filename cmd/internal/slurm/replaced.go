package slurm

import (
	"cmp"
	"slices"
)

// A replaced setting is never checked, so a script of another site runs here once the command line
// corrects it. A later setting replaces those of the same option, and those of its rivals:
//
//	EARLIER            LATER              IN EFFECT
//	--gres=scratch:9   --gres=gpu:2       the later one
//	--nodefile=absent  --nodelist=a       the later one
//	--mem=1G           --mem-per-cpu=1G   both if they have one source, which is an error
//	--container-env=A  --container-env=B  both if they have one source, and the lists add up
//	--mail-type=END    --mail-type=FAIL   the same
//
// A source is the script, a variable, or the command line.

// rivals maps an option to another one that decides the same thing.
var rivals = map[string]string{
	"mem-per-cpu":             "mem",
	"mem-per-gpu":             "mem",
	"nodefile":                "nodelist",
	"container-writable":      "container-readonly",
	"no-container-entrypoint": "container-entrypoint",
	"no-container-mount-home": "container-mount-home",
	"no-container-remap-root": "container-remap-root",
}

// inEffect returns the settings that no later one replaces, in their order.
func (settings Settings) inEffect() (kept Settings) {
	last := map[string]Setting{}
	for _, s := range slices.Backward(settings) {
		subject := cmp.Or(rivals[s.Name], s.Name)
		later, hasLater := last[subject]
		if !hasLater {
			last[subject] = s
		}
		if !hasLater || s.countsBeside(later) {
			kept = append(kept, s)
		}
	}
	slices.Reverse(kept)
	return kept
}

// Values returns all values of an option that are in effect, in their order.
func (settings Settings) Values(name string) (values []string) {
	for _, s := range settings.inEffect() {
		if s.Name == name {
			values = append(values, s.Value)
		}
	}
	return values
}

// countsBeside reports whether s stays in effect beside a later setting on the same subject.
func (s Setting) countsBeside(later Setting) bool {
	switch s.Name {
	case "container-mounts", "container-env", "mail-type":
		return s.source() == later.source()
	case "mem", "mem-per-cpu", "mem-per-gpu":
		return s.source() == later.source() && s.Name != later.Name
	}
	return false
}
