package cli

import (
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
	for _, want := range newRoot(&base.Globals{}).Commands() {
		got := newRoot(&base.Globals{Args: []string{want.Name()}}).Commands()
		require.Equal(t, 1, len(got), "sections has another name for %s", want.Name())
		require.Equal(t, usages(want), usages(got[0]))
	}
}
