package flagdef

import (
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"
)

func TestKinds_IgnoreNameAndHelp(t *testing.T) {
	t.Setenv("HOME", "/home/ann")
	for _, name := range []string{"x", "restart", "restart-window", "log-dir", "file", "label", "ranks"} {
		for _, usage := range []string{"", "directory (default: never)", "time (default: no limit)"} {
			check := func(kind Kind[string], text, want string, form Form) {
				cmd, got := &cobra.Command{}, ""
				kind(cmd, &got, name, "", usage)
				require.NoError(t, cmd.Flags().Set(name, text))
				require.Equal(t, want, got, "--%s: %s", name, usage)
				require.Equal(t, form, FormOf(cmd.Flag(name)), "--%s: %s", name, usage)
			}
			check(Text, "ALL", "ALL", FormSingle)
			check(Choice, "ALL", "all", FormSingle)
			check(List, "~/x", "~/x", FormList)
			check(Path, "~/x", "/home/ann/x", FormSingle)

			never := func(kind Kind[time.Duration]) error {
				cmd := &cobra.Command{}
				kind(cmd, new(time.Duration), name, 0, usage)
				return cmd.Flags().Set(name, "never")
			}
			require.Error(t, never(Duration), "--%s: %s", name, usage)
			require.NoError(t, never(DurationOrNever), "--%s: %s", name, usage)
		}
	}
}
