package parse

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Labels parses texts with one or more key=value pairs, and sorts the labels by key. flag names
// their origin in errors.
func Labels(flag string, texts []string) ([]*musterv1.Label, error) {
	labels, _, err := readLabels(flag, texts)
	return labels, err
}

// LabelWarnings returns a sentence for each text that Labels may read in an unexpected way.
func LabelWarnings(flag string, texts []string) []string {
	_, warnings, _ := readLabels(flag, texts)
	return warnings
}

func readLabels(flag string, texts []string) (labels []*musterv1.Label, warnings []string, err error) {
	var pairs []string
	for _, text := range texts {
		split := splitLabels(text)
		pairs = append(pairs, split...)
		if len(split) > 1 {
			warnings = append(warnings, fmt.Sprintf(`%s %.80q is read as %d labels; for a comma in a value, write \,`, flag, text, len(split)))
		} else if split[0] != text {
			warnings = append(warnings, fmt.Sprintf("%s %.80q is read as %.80q", flag, text, split[0]))
		}
	}
	slices.Sort(pairs)
	labels, err = literalLabels(flag, slices.Compact(pairs))
	if len(labels) > max(len(texts), id.MaxLabels) { // Only an excess caused by splitting is refused here.
		err = Usagef("%s: there are more than %d labels", flag, id.MaxLabels)
	}
	if err == nil {
		return labels, warnings, nil
	}
	// Earlier releases took each text as one label, and such a command line must still succeed.
	if labels, literalErr := literalLabels(flag, texts); literalErr == nil {
		return labels, []string{fmt.Sprintf("%v, so each argument is read literally as one label", err)}, nil
	}
	return nil, nil, err
}

// nextLabel matches a comma before the next key or the end of the text. Any other comma is part of
// a value, as in zones=a,b. Group 1 is a backslash that escapes the comma, and group 2 is "key=".
var nextLabel = lazily(`(\\?),[,\s]*([\pL\pN_./:-]+\s*=|$)`)

// splitLabels returns the one or more pairs of a text, without white space around keys and values.
func splitLabels(text string) (pairs []string) {
	add := func(pair string) {
		if key, value, ok := strings.Cut(pair, "="); ok {
			pair = strings.TrimSpace(key) + "=" + strings.TrimSpace(value)
		}
		pairs = append(pairs, strings.ReplaceAll(pair, `\,`, ","))
	}
	start := 0
	for _, m := range nextLabel().FindAllStringSubmatchIndex(text, -1) {
		matchStart, nextKey := m[0], m[4]
		isEscaped := m[3] > m[2] // The group of the backslash is not empty.
		pair := text[start:matchStart]
		_, value, isPair := strings.Cut(pair, "=")
		isWholeValue := nextKey == len(text) && value == "" // as in "separator=,"
		if isPair && !isEscaped && !isWholeValue {
			add(pair)
			start = nextKey
		}
	}
	if start < len(text) || len(pairs) == 0 {
		add(text[start:])
	}
	return pairs
}

// literalLabels takes each pair as it is written.
func literalLabels(flag string, pairs []string) ([]*musterv1.Label, error) {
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
