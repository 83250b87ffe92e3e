package specflags

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"
)

func TestRestartChoice(t *testing.T) {
	for line, want := range map[string]struct {
		ranks                                        string
		onlyRequeues, isContradictory, allowsRequeue bool
	}{
		"":                          {ranks: "never", allowsRequeue: true},
		"--restart never":           {ranks: "never"},
		"--restart rank":            {ranks: "rank"},
		"--restart all":             {ranks: "all", allowsRequeue: true},
		"--requeue=false":           {ranks: "never", allowsRequeue: true},
		"--requeue":                 {ranks: "all", onlyRequeues: true, allowsRequeue: true},
		"--requeue --restart never": {ranks: "never", isContradictory: true},
		"--requeue --restart rank":  {ranks: "rank", isContradictory: true},
		"--requeue --restart all":   {ranks: "all", allowsRequeue: true},
	} {
		f, cmd := &Submit{}, &cobra.Command{}
		f.Register(cmd)
		require.NoError(t, cmd.Flags().Parse(strings.Fields(line)))
		choice := f.world.restart.choice()
		require.Equal(t, want.ranks, choice.Ranks(), line)
		require.Equal(t, want.onlyRequeues, choice.onlyRequeues(), line)
		require.Equal(t, want.isContradictory, choice.IsContradictory(), line)
		require.Equal(t, want.allowsRequeue, f.AllowsRequeue(), line)
	}
}
