package parse

import (
	"regexp"
	"slices"
	"strings"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Labels parses key=value pairs and sorts them by key. flag names their origin in errors.
func Labels(flag string, pairs []string) ([]*musterv1.Label, error) {
	var labels []*musterv1.Label
	for _, pair := range pairs {
		key, value, ok := strings.Cut(pair, "=")
		if !ok {
			return nil, Usagef("%s %q: give key=value", flag, pair)
		}
		if err := id.ValidateLabel(key, value); err != nil {
			return nil, Usagef("%s: %w", flag, err)
		}
		labels = append(labels, &musterv1.Label{Key: key, Value: value})
	}
	return sortLabels(flag, labels)
}

// sortLabels sorts labels by key and refuses duplicate keys.
func sortLabels(flag string, labels []*musterv1.Label) ([]*musterv1.Label, error) {
	slices.SortStableFunc(labels, func(a, b *musterv1.Label) int { return strings.Compare(a.GetKey(), b.GetKey()) })
	for i := 1; i < len(labels); i++ {
		if labels[i].GetKey() == labels[i-1].GetKey() {
			return nil, Usagef("%s: %q is given twice", flag, labels[i].GetKey())
		}
	}
	return labels, nil
}

var variableName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

// Variables parses NAME=value pairs and sorts them by name.
func Variables(pairs []string) ([]*musterv1.Label, error) {
	var variables []*musterv1.Label
	for _, pair := range pairs {
		name, value, ok := strings.Cut(pair, "=")
		if !ok {
			return nil, Usagef("--env %q: give NAME=value", pair)
		}
		if !variableName.MatchString(name) {
			return nil, Usagef("--env: name %q: use a letter or _, then letters, digits and _", name)
		}
		variables = append(variables, &musterv1.Label{Key: name, Value: value})
	}
	return sortLabels("--env", variables)
}
