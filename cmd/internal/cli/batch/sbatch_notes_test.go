package batch

import (
	"fmt"
	"io"
	"testing"

	"github.com/creack/pty"
	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/cli/submit"
)

func TestNotes_ATerminalGetsAllInOrder(t *testing.T) {
	screen, tty, err := pty.Open()
	require.NoError(t, err)
	defer screen.Close()
	k := &call{cmd: &cobra.Command{Use: "sbatch"}}
	k.cmd.SetErr(tty)
	k.holdWarnings()
	k.notef("early")
	fmt.Fprintln(k.cmd.ErrOrStderr().(submit.ProgressSplitter).Progress(), "progress")
	fmt.Fprintln(tty, "id")
	s := &submission{notes: []string{"late"}, siteNotes: []string{"", "site"}}
	s.printNotes(k)
	require.NoError(t, tty.Close())
	text, _ := io.ReadAll(screen) // a closed terminal ends with an error
	require.Equal(t, "progress\r\nid\r\nsbatch: early\r\nsbatch: late\r\nsbatch: site\r\n", string(text))
}
