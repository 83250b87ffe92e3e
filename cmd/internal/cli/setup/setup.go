package setup

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/transport/smallfile"
)

// New returns the command setup.
func New(c *base.Globals) *cobra.Command { return newOn(c, thisMachine()) }

func newOn(c *base.Globals, m machine) *cobra.Command {
	return base.Group("setup", "Configure this machine as a server or a host, and start its service", newServer(c, m), newHost(c, m))
}

// A run is one execution of a setup command.
type run struct {
	machine
	c      *base.Globals
	cmd    *cobra.Command
	unit   string
	force  bool
	dryRun bool
	// source names the file with the secret or the invitation. It is "-" for stdin, and may be empty.
	source string
	// serviceArgs are the arguments after "--".
	serviceArgs []string
	// untried has the current settings with which the service has never run.
	untried map[string]string
	result  result
}

// result is the output of a setup command.
type result struct {
	Steps []string `json:"steps"`
	Next  []string `json:"next"`
}

// command completes cmd with the flags and arguments that both commands have.
func (r *run) command(cmd *cobra.Command, do func() error) *cobra.Command {
	r.cmd = cmd
	r.result = result{Steps: []string{}, Next: []string{}}
	flagdef.Bool(cmd, &r.force, "force", false, "change settings even if the service has already run with other values")
	flagdef.Bool(cmd, &r.dryRun, "dry-run", false, "print the settings that would be written, and change nothing")
	cmd.Args = cobra.ArbitraryArgs
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := r.splitArguments(args); err != nil {
			return err
		}
		err := do()
		if err != nil && len(r.result.Steps) == 0 {
			return err
		}
		// The caller must also learn what has changed before a failure.
		printErr := r.c.Printer(cmd).Value(r.result, r.result.write)
		return cmp.Or(err, printErr)
	}
	return cmd
}

func (r *run) splitArguments(args []string) error {
	if dash := r.cmd.ArgsLenAtDash(); dash >= 0 {
		args, r.serviceArgs = args[:dash], args[dash:]
	}
	if len(args) > 1 {
		return parse.Usagef("too many arguments: specify one file, and put the flags of the service after --")
	}
	r.source = cmp.Or(args...)
	return nil
}

// serviceFlags parses the arguments after "--" as flags of service, and returns them as they were
// typed. It rejects the flags that are named in reserved.
func (r *run) serviceFlags(service *cobra.Command, reserved ...string) (flags []setting, err error) {
	service.SetErr(r.cmd.ErrOrStderr())
	service.Flags().SetOutput(io.Discard)
	err = service.Flags().ParseAll(r.serviceArgs, func(flag *pflag.Flag, value string) error {
		if slices.Contains(reserved, flag.Name) {
			return fmt.Errorf("--%s is not allowed here", flag.Name)
		}
		flags = append(flags, setting{flag.Name, value})
		return service.Flags().Set(flag.Name, value)
	})
	if err != nil {
		return nil, parse.Usagef("after --: %w; see 'muster %s --help' for the flags", err, service.Name())
	}
	if service.Flags().NArg() > 0 {
		return nil, parse.Usagef("only flags of 'muster %s' may follow --; put the file before it", service.Name())
	}
	return flags, nil
}

// readSource returns the text of the source. Its errors do not quote the argument, which may be a
// credential that the caller has pasted by mistake.
func (r *run) readSource(kind string) (string, error) {
	if r.source == "-" {
		return smallfile.ReadAll(r.cmd.InOrStdin(), "the standard input")
	}
	if _, err := os.Stat(r.source); err != nil {
		return "", parse.Usagef("the argument is not a readable file: pass the %s in a file, or on stdin with -, "+
			"since other users can read the arguments of a process", kind)
	}
	return smallfile.Read(r.source)
}

func (r *run) did(format string, args ...any) {
	r.result.Steps = append(r.result.Steps, fmt.Sprintf(format, args...))
}

func (r *run) suggest(format string, args ...any) {
	r.result.Next = append(r.result.Next, fmt.Sprintf(format, args...))
}

func (r *run) isRunning() bool {
	_, err := r.execute(r.cmd.Context(), nil, "systemctl", "is-active", r.unit)
	return err == nil
}

// start enables the service, and starts it unless it is running. It reports whether it was running.
func (r *run) start(changes []change) (wasRunning bool, err error) {
	ctx := r.cmd.Context()
	wasRunning = r.isRunning()
	if !wasRunning && r.hasFailedBefore() {
		// systemd keeps trying, and an attempt that has read the old settings would fail this start too.
		_, _ = r.execute(ctx, nil, "systemctl", "stop", r.unit)
	}
	if out, err := r.execute(ctx, nil, "systemctl", "enable", "--now", r.unit); err != nil {
		journal, _ := r.execute(ctx, nil, "journalctl", "--unit", r.unit, "--lines", "10", "--output", "cat")
		err = fmt.Errorf("cannot start %s: %w; fix the cause, and repeat this command\n%s", r.unit, err, strings.TrimSpace(out+journal))
		return false, errors.Join(err, r.storeUntried(changes))
	}
	if wasRunning {
		r.did("%s is already running.", r.unit)
	} else {
		r.did("Started %s, and enabled it at boot.", r.unit)
	}
	return wasRunning, r.forgetUntried()
}

func (r result) write(t *render.Buffer) {
	for _, step := range r.Steps {
		t.Line("%s", render.OneLine(step))
	}
	if len(r.Next) > 0 {
		t.Line("\nNext:")
	}
	for _, next := range r.Next {
		t.Line("  %s", render.OneLine(next))
	}
}
