package batch

import (
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/attend"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/render"
	"muster/cmd/internal/slurm"
)

// Commands returns all commands of this package.
func Commands(c *base.Globals) []*cobra.Command {
	return []*cobra.Command{
		newSbatch(c), newSalloc(c), newSrun(c), newSqueue(c), newSacct(c), newScancel(c),
		newSinfo(c), newScontrol(c), newSacctmgr(c), newSeff(c), newLinks(c), newNode(c),
	}
}

// A call is one run of one of Slurm's commands.
type call struct {
	*base.Globals
	lease *attend.Lease // of salloc, and of a srun outside its job; may be nil
	cmd   *cobra.Command
	given slurm.Settings
	args  []string
}

// A syntax describes the command line of a command.
type syntax struct {
	// options is a function, so that Muster's other commands do not pay for the table.
	options func() slurm.Options
	// hasProgram means that the first argument ends the options.
	hasProgram bool
}

// globalFlags are Muster's flags that each command accepts; "=" marks a flag with a value. They
// exclude --output, since Slurm has its own.
const globalFlags = "servers= insecure secret-file= cert= key= ca= timeout="

// newCommand completes cmd, so that it reads its options and reports its errors as Slurm does.
func newCommand(c *base.Globals, cmd *cobra.Command, s syntax, run func(*call) error) *cobra.Command {
	cmd.DisableFlagParsing = true
	// The usual help would list Muster's -h and -o, which mean something else here.
	cmd.DisableFlagsInUseLine = true
	cmd.SetUsageTemplate("Usage:\n  {{.UseLine}}\n\nExamples:\n{{.Example}}\n")
	cmd.PersistentPreRunE = func(*cobra.Command, []string) error { return nil } // skips the root's hook
	cmd.RunE = func(cmd *cobra.Command, words []string) error {
		c.Parsed = true // later errors are not reported as wrong usage
		k := &call{Globals: c, cmd: cmd}
		err := k.parse(s, words)
		switch {
		case err != nil:
		case k.given.Has("help"):
			return cmd.Help()
		case k.given.Has("version") && cmd.Name() == "sinfo": // TorchX fails on any word after the number
			_, err = fmt.Fprintln(cmd.OutOrStdout(), "slurm", slurm.Version)
		case k.given.Has("version"):
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "slurm %s (Muster %s)\n", slurm.Version, c.Version)
		default:
			k.noteZone()
			err = run(k)
		}
		return k.exit(err)
	}
	return cmd
}

// parse reads the command line, and applies Muster's global flags in it.
func (k *call) parse(s syntax, words []string) (err error) {
	global := slurm.Works(globalFlags)
	options := slices.Concat(s.options(), slurm.Works("help|usage V|version"), global)
	if s.hasProgram {
		k.given, k.args, err = options.Parse(words, "")
	} else {
		k.given, k.args, err = options.ParseMixed(words, "")
	}
	if err != nil {
		return err
	}
	for _, setting := range k.given {
		if !slices.Contains(global, setting.Option) {
			continue
		}
		if setting.Name == "insecure" {
			setting.Value = "true"
		}
		if err := k.cmd.Root().PersistentFlags().Set(setting.Name, setting.Value); err != nil {
			return err
		}
	}
	k.Access.RememberServers = !k.given.Has("servers") // --servers may name just one node on purpose
	return nil
}

// check refuses the settings that Muster does not have, and prints a note on those that only a
// site's Slurm needs.
func (k *call) check(settings slurm.Settings) error {
	note, err := settings.Check()
	k.noteOfSite(note)
	return err
}

// notef prints a line that is no error to the standard error.
func (k *call) notef(format string, args ...any) {
	fmt.Fprintf(k.cmd.ErrOrStderr(), "%s: %s\n", k.cmd.Name(), render.OneLine(fmt.Sprintf(format, args...)))
}

// exit prints an error as one line. Like Slurm's, each command has the code 1 for all its errors.
func (k *call) exit(err error) error {
	if _, isReported := errors.AsType[base.SilentExit](err); err == nil || isReported {
		return err
	}
	if signal := daemon.SignalOf(k.cmd.Context()); signal != 0 {
		return base.SilentExit(daemon.SignalExit + int(signal))
	}
	k.notef("error: %s", explainSubmitFlag(k.cmd.Name(), render.ErrorText(err)))
	return base.SilentExit(base.ExitFailed)
}
