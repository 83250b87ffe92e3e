package serve

import (
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/child/mpirun"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/parse"
	"muster/transport/client"
)

// NewMpirun returns the hidden command with which ranks start Open MPI's daemons: see runMpirun.
func NewMpirun(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use: "mpirun", Short: "Start the daemons of Open MPI (for ranks with --mpirun only)", Hidden: true, DisableFlagParsing: true,
		Example: "  muster mpirun launch rank-8 orted",
		PersistentPreRunE: func(*cobra.Command, []string) error {
			c.Parsed = true
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			code, err := runMpirun(c, cmd, args)
			if err == nil && code != base.ExitDone {
				return base.SilentExit(code)
			}
			return err
		},
	}
}

// runMpirun runs one of these verbs, and returns the exit code of this process:
//
//	arguments                    action
//	launch HOST WORD…            runs a shell line on a host, as ssh would
//	deliver DIR LAUNCH COMMAND…  sends a command to the process `hold DIR`; prints its exit code
//	hold DIR [patient]           starts the delivered commands, until SIGTERM
//	rename NAME COMMAND…         runs a command with its own host name
func runMpirun(c *base.Globals, cmd *cobra.Command, args []string) (code int, err error) {
	is := func(verb string, minArgs int) bool { return len(args) > minArgs && args[0] == verb }
	switch {
	case is("launch", 2):
		c.Access.Token = os.Getenv("MUSTER_TOKEN") // Use the rank's token, even if the program has another.
		err = c.Connect(func(cluster *client.Cluster) (err error) {
			code, err = mpirun.Launch(cmd.Context(), cluster, args[1], strings.Join(args[2:], " "), cmd.ErrOrStderr())
			return err
		})
		if signal := daemon.SignalOf(cmd.Context()); signal != 0 { // mpirun ends the launches that still wait
			return daemon.SignalExit + int(signal), nil
		}
		return code, err
	case is("deliver", 3):
		code, err = mpirun.Deliver(cmd.Context(), args[1], args[2], args[3:])
		if err == nil {
			_, err = fmt.Fprintln(cmd.OutOrStdout(), code)
		}
		return base.ExitDone, err
	case is("hold", 1):
		isPatient := len(args) > 2 // After SIGTERM, a patient hold waits for the commands' processes.
		return mpirun.Hold(daemon.Terminated(cmd.Context()), args[1], isPatient)
	case is("rename", 2):
		return base.ExitDone, mpirun.Rename(args[1], args[2:])
	}
	return 0, parse.Usagef("this command is not called by hand; use: muster submit --procs 16 --mpirun -- mpirun PROGRAM")
}
