package client

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/environ"
)

// maxEnvironment is the limit of Environment.Variables, in bytes.
const maxEnvironment = 100 << 10

// Exportable returns the variables of a list such as os.Environ() that travel with a job by
// default. Those that describe this machine or login stay behind, and so do those that Muster or an
// MPI has set for this process.
func Exportable(variables []string) map[string]string { return environ.Portable(variables) }

// NewEnvironment returns variables as WorldSpec.Environment has them; nil if there are none. Its
// errors contain no value.
func NewEnvironment(variables map[string]string) (*musterv1.Environment, error) {
	names, size := slices.Sorted(maps.Keys(variables)), 0
	for _, name := range names {
		switch {
		case environ.Credentials.Has(name):
			return nil, fmt.Errorf("cannot export %s: it is your credential; each rank gets a pass of its own", name)
		case name == "" || strings.ContainsAny(name, "=\x00") || strings.ContainsRune(variables[name], 0):
			return nil, fmt.Errorf("cannot export %.80q: a name is not empty and has no =, and no variable has a NUL byte", name)
		}
		size += len(name) + len(variables[name]) + len("=\x00")
	}
	if size > maxEnvironment {
		return nil, fmt.Errorf("the environment has %d KiB, and at most %d can travel: the largest variables are %s",
			(size+1023)>>10, maxEnvironment>>10, largestVariables(names, variables))
	}
	if size == 0 {
		return nil, nil
	}
	packed := make([]byte, 0, size)
	for _, name := range names {
		packed = fmt.Appendf(packed, "%s=%s\x00", name, variables[name])
	}
	return &musterv1.Environment{Variables: packed}, nil
}

// largestVariables names three variables with their sizes. It sorts names.
func largestVariables(names []string, variables map[string]string) string {
	slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(len(variables[b]), len(variables[a])) })
	var largest []string
	for _, name := range names[:min(len(names), 3)] {
		largest = append(largest, fmt.Sprintf("%.80q (%d bytes)", name, len(variables[name])))
	}
	return strings.Join(largest, ", ")
}
