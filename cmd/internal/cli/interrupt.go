package cli

import (
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/daemon"
)

// A signal only ends the context of a command, so that the command can clean up. That ends a call,
// but not the rendering of a long table, nor a write to a full pipe. A listing has nothing to clean
// up, so the process exits without waiting for it.
var listings = []string{
	"jobs", "queue", "hosts", "usage", "status", "view", "ps", "explain", "stats",
	"world list", "world get", "world history", "job list", "job get",
	"team list", "access list", "alarm list", "cluster members", "cluster settings", "state inspect", "state diff",
	"squeue", "sacct", "sinfo", "scontrol", "sacctmgr",
}

// endListingOnSignal lets a signal end the command of a command line at once, if it is a listing.
func endListingOnSignal(root *cobra.Command, line []string) {
	cmd, _, _ := root.Find(line)
	if !slices.Contains(listings, strings.TrimPrefix(cmd.CommandPath(), root.Name()+" ")) {
		return
	}
	list := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx := cmd.Context()
		watches, _ := cmd.Flags().GetBool("watch") // false for a command without that flag
		done := make(chan error, 1)
		go func() { done <- list(cmd, args) }() // After a signal, this may last until the process exits.
		select {
		case err := <-done:
			return err
		case <-ctx.Done():
		}
		isSlurm := cmd.GroupID == slurmSection
		switch signal := daemon.SignalOf(ctx); {
		case signal == 0:
			return <-done
		case watches: // Ctrl-C is its regular end
			return nil
		case isSlurm, wouldBlock(cmd.ErrOrStderr()):
			return base.SilentExit(daemon.SignalExit + int(signal))
		}
		return ctx.Err()
	}
}

// wouldBlock reports whether a write would wait, as with `muster jobs 2>&1 | less`.
func wouldBlock(out io.Writer) bool {
	file, isFile := out.(*os.File)
	if !isFile {
		return false
	}
	ready, err := unix.Poll([]unix.PollFd{{Fd: int32(file.Fd()), Events: unix.POLLOUT}}, 0)
	return err == nil && ready == 0
}
