package cli

import (
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/mpirun"
	"muster/cmd/internal/parse"
	"muster/transport/client"
)

// registerStartup adds the flags that `world update` lacks, since a world keeps them.
func (f *programFlags) registerStartup(cmd *cobra.Command) {
	flagdef.Bool(cmd, &f.mpirun, "mpirun", false,
		"run the program only as rank 0, and hold the other ranks for the processes that Open MPI's mpirun starts from there")
	flagdef.Bool(cmd, &f.jax, "jax", false, "set the variables with which jax.distributed.initialize() needs no arguments")
}

// newMpirun returns the verbs of package mpirun. Their arguments pass unchanged.
func newMpirun(c *cli) *cobra.Command {
	return &cobra.Command{
		Use: "mpirun", Short: "Start the daemons of Open MPI (for ranks with --mpirun only)", Hidden: true, DisableFlagParsing: true,
		Example: "  muster mpirun launch rank-8 orted",
		PersistentPreRunE: func(*cobra.Command, []string) error {
			c.parsed = true
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			code, err := c.mpirun(cmd, args)
			if err == nil && code != exitDone {
				return silentExit(code)
			}
			return err
		},
	}
}

func (c *cli) mpirun(cmd *cobra.Command, args []string) (code int, err error) {
	is := func(verb string, least int) bool { return len(args) > least && args[0] == verb }
	switch {
	case is("launch", 2):
		c.access.Token = os.Getenv("MUSTER_TOKEN") // the pass, also if the program has a token of its own
		err = c.connect(func(cluster *client.Cluster) (err error) {
			code, err = mpirun.Launch(cmd.Context(), cluster, args[1], strings.Join(args[2:], " "), cmd.ErrOrStderr())
			return err
		})
		if signal := daemon.SignalOf(cmd.Context()); signal != 0 { // mpirun ends the launches that still wait
			return daemon.SignalExit + int(signal), nil
		}
		return code, err
	case is("deliver", 3):
		if code, err = mpirun.Deliver(cmd.Context(), args[1], args[2], args[3:]); err == nil {
			_, err = fmt.Fprintln(cmd.OutOrStdout(), code)
		}
		return exitDone, err
	case is("hold", 1):
		return mpirun.Hold(args[1], len(args) > 2)
	case is("rename", 2):
		return exitDone, mpirun.Rename(args[1], args[2:])
	}
	return 0, parse.Usagef("this command is not called by hand; use: muster submit --procs 16 --mpirun -- mpirun PROGRAM")
}
