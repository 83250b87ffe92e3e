package bugreport

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/transport/client"
)

type options struct {
	duration time.Duration
	node     string
	profile  string
}

// New returns the command.
func New(c *base.Globals) *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use:   "debug [FILE]",
		Short: "Write an archive for a bug report",
		Long: `Write an archive for a bug report. The archive contains versions, status, settings, alarms and
hosts, as well as each server's metrics, recent log and Go profiles. FILE must not exist yet. It
defaults to muster-debug-TIME.tar.gz.

The command works without a leader. It reports anything that it could not collect, and fails only if
it collects nothing at all. To collect logs and profiles, the cluster must be secured and you must
be an administrator. --timeout applies to each request.

The archive omits secrets, tokens, URLs, and the commands and output of private jobs. It does
contain addresses, and the names of hosts, jobs, teams and users.`,
		Example: `  muster debug
  muster debug --profile cpu --duration 30s cpu.pprof
  muster debug --node n1 --profile heap heap.pprof`,
		Args: flagdef.Arguments(parse.ReadPath, cobra.MaximumNArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error {
			path := cmp.Or(args...) // args has at most one element.
			if err := o.check(path); err != nil {
				return err
			}
			return c.WithClient(cmd, func(muster *client.Client) error {
				r := &report{options: o, globals: c, client: muster, progress: cmd.ErrOrStderr(), began: time.Now()}
				r.addresses = muster.Servers()
				return r.save(cmd.Context(), path, c.Printer(cmd))
			})
		},
	}
	flagdef.Duration(cmd, &o.duration, "duration", 5*time.Second, "duration of the CPU and mutex profiles, from 1s to 1m")
	flagdef.Text(cmd, &o.node, "node", "", "name of a single server to collect from (default: all servers, or the leader if you use --profile)")
	flagdef.Choice(cmd, &o.profile, "profile", "",
		"single profile to write for 'go tool pprof', instead of the archive: cpu, heap, mutex or goroutine")
	return cmd
}

func (o options) check(path string) error {
	switch {
	case o.duration < time.Second || o.duration > time.Minute || o.duration%time.Second != 0:
		return parse.Usagef("--duration %v: give whole seconds from 1s to 1m", o.duration)
	case !slices.Contains([]string{"", "cpu", "heap", "mutex", "goroutine"}, o.profile):
		return parse.Usagef("--profile %q: give cpu, heap, mutex or goroutine", o.profile)
	case path == "-":
		return parse.Usagef("cannot write to standard output: give the name of a file")
	}
	return nil
}

// save writes the archive or the single profile to a new file. path may be empty.
func (r *report) save(ctx context.Context, path string, printer render.Printer) error {
	write, suffix := r.writeArchive, ".tar.gz"
	if r.profile != "" {
		write, suffix = r.writeProfile, "-"+r.profile+".pprof"
	}
	path = cmp.Or(path, r.name()+suffix)
	err := writeNew(ctx, path, write)
	if err != nil {
		return err
	}
	return printer.Value(map[string]any{"file": path, "missing": r.sortedNotes()}, func(t *render.Buffer) {
		t.Line("Wrote %s.", path)
		if len(r.notes) > 0 {
			t.Line("Some parts are missing; index.json in the archive lists them.")
		}
	})
}

// writeProfile writes one profile of the server of --node, or else of the leader.
func (r *report) writeProfile(ctx context.Context, w io.Writer) error {
	status, statusErr := r.readStatus(ctx)
	r.node = cmp.Or(r.node, status.GetLeader().GetNode())
	servers, err := r.findServers(ctx, status)
	if err != nil {
		return cmp.Or(statusErr, err)
	}
	if len(servers) != 1 {
		return cmp.Or(statusErr, parse.Usagef("cannot choose a server: there is no leader; specify --node"))
	}
	r.say("Taking the %s profile of %s.", r.profile, servers[0].Name)
	i := slices.IndexFunc(parts, func(p part) bool { return p.file == r.profile+".pprof" })
	data, err := r.fetch(ctx, servers[0], parts[i])
	if err != nil {
		return cmp.Or(statusErr, fmt.Errorf("cannot profile %s: %w", servers[0].Name, err))
	}
	_, err = w.Write(data)
	return err
}
