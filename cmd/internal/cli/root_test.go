package cli

import (
	"slices"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/cli/base"
)

func TestRoot_BuildsOnlyTheNamedCommand(t *testing.T) {
	usages := func(cmd *cobra.Command) (texts []string) {
		for _, member := range family(cmd) {
			texts = append(texts, member.UsageString())
		}
		return texts
	}
	all := newRoot(&base.Globals{}).Commands()
	for _, want := range all {
		got := newRoot(&base.Globals{Args: []string{want.Name()}}).Commands()
		isGone := slices.ContainsFunc(formerNames, func(n formerName) bool { return n.String() == want.Name() })
		if isGone {
			require.Len(t, got, len(all))
			continue
		}
		require.Equal(t, 1, len(got), "sections has another name for %s", want.Name())
		require.Equal(t, usages(want), usages(got[0]))
	}
}
