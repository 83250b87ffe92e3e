package setup

import "fmt"

// A setting is a key of a configuration file. An empty value means that the key is absent.
type setting struct{ key, value string }

// A change gives a setting another value.
type change struct {
	setting
	before string
}

func (c change) String() string {
	switch {
	case c.before == "":
		return fmt.Sprintf("%s to %s", c.key, c.value)
	case c.value == "":
		return fmt.Sprintf("%s to nothing (it was %s)", c.key, c.before)
	}
	return fmt.Sprintf("%s to %s (it was %s)", c.key, c.value, c.before)
}

// changesOf returns the wanted settings that differ from the current values.
func changesOf(current map[string]string, wanted []setting) (changes []change) {
	for _, s := range wanted {
		if current[s.key] != s.value {
			changes = append(changes, change{s, current[s.key]})
		}
	}
	return changes
}

// permit returns an error if the changes replace a value with which the service has already run.
func (r *run) permit(file string, changes []change) error {
	if r.force {
		return nil
	}
	for _, c := range changes {
		if c.before != "" && c.before != r.untried[c.key] {
			return fmt.Errorf("%s has already run with another configuration in %s; add --force to set %v", r.unit, file, c)
		}
	}
	return nil
}

func (r *run) report(file string, changes []change) {
	for _, c := range changes {
		r.did("In %s, set %v.", file, c)
	}
	if len(changes) == 0 {
		r.did("Kept %s.", file)
	}
}

func (r *run) reportDryRun(file string, wanted []setting) {
	for _, c := range changesOf(nil, wanted) {
		r.did("In %s, would set %v.", file, c)
	}
	r.did("Would start %s.", r.unit)
}
