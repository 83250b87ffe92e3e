package form

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestCheck_HostLists(t *testing.T) {
	type q = *musterv1.UpsertWorldRequest
	checkForms(t, goodProgram, []form[q]{
		{"a newline", func(q q) { q.Spec.Hosts = []string{"a\nb"} }, "spec.hosts", "control character"},
		{"an escape", func(q q) { q.Spec.AvoidHosts = []string{"\x1b[2J"} }, "spec.avoid_hosts", "control character"},
	})

	unsorted := goodProgram()
	unsorted.Spec.Hosts, unsorted.Spec.AvoidHosts = []string{"b", "a", "b"}, []string{"d", "c"}
	require.NoError(t, Check(unsorted))
	require.Equal(t, []string{"a", "b"}, unsorted.Spec.Hosts)
	require.Equal(t, []string{"c", "d"}, unsorted.Spec.AvoidHosts)
}
