package agent

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAddressWatch_DoesNotFlap(t *testing.T) {
	t.Parallel()
	var route string
	var queries int
	w := addressWatch{present: "a", find: func(string) string { queries++; return route }}
	for i, step := range []struct {
		installed, route, want string
		queries                int
	}{
		{"a", "a", "a", 1},
		{"a", "b", "a", 0},   // the interfaces are the same
		{"", "", "a", 1},     // between two leases
		{"b", "b", "a", 1},   // for a moment
		{"a", "a", "a", 0},   // and back
		{"b", "b", "a", 1},   // the moment before does not count
		{"b c", "c", "a", 1}, // nor does another address
		{"b c", "c", "c", 1},
		{"b c", "b", "c", 0},
		{"d", "", "c", 1}, // the route follows its address
		{"d", "d", "c", 1},
		{"d", "d", "d", 1},
	} {
		before := w.present
		route, queries = step.route, 0
		require.Equal(t, step.want != before, w.update(step.installed), i)
		require.Equal(t, step.want, w.present, i)
		require.Equal(t, step.queries, queries, i)
	}
}
