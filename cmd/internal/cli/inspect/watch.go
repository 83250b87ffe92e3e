package inspect

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/system/webhook"
	"muster/transport/client"
)

type watchFlags struct {
	from, command string
	kinds         []string
	access        bool
}

func NewWatch(c *base.Globals) *cobra.Command {
	f := &watchFlags{}
	cmd := &cobra.Command{
		Use:   "watch [WORLD | JOB …]",
		Short: "Print events as they happen",
		Long: `Print the events of all worlds, or only of the specified worlds. A job name selects the events of
the job and of all its worlds. With -o json, each event is printed on one line. The command runs
until you press Ctrl-C, until --timeout expires if you specify it, or until its output pipe is
closed.

To resume without missing events, pass the number of the last event that you processed to --from.
The command exits with code 1 if the cluster no longer has the events after that number.

With --exec, the events are not printed. Instead, a shell command runs for each event, one at a
time. It receives the event as JSON on stdin, and the environment variables MUSTER_EVENT (the kind
of event), MUSTER_WORLD, MUSTER_JOB, MUSTER_STATUS, MUSTER_TEXT and MUSTER_NUMBER. If the shell
command fails, 'muster watch' reports the failure and continues.`,
		Example: `  muster watch train
  muster watch --kind world-status --kind proc-expired
  muster watch eval -o json --from 1763900000000123 --timeout 2s
  muster watch train --kind world-status --exec 'notify-send "$MUSTER_WORLD" "$MUSTER_TEXT"'`,
		Args: lookup.NamesOrNumbers,
		RunE: func(cmd *cobra.Command, args []string) error { return f.run(c, cmd, args) },
	}
	flagdef.TextOf(parse.ReadNumberOrWord)(cmd, &f.from, "from", "now",
		"number of the event after which to start, 1 for the first event, or now")
	flagdef.Names(cmd, &f.kinds, "kind", nil,
		"kind of events to print, such as world-status; may be repeated (default: all)")
	flagdef.Bool(cmd, &f.access, "access", false,
		"print audit events instead, which record restores and changes to access and settings; use --from 1 to start with the first event")
	flagdef.Text(cmd, &f.command, "exec", "", "shell command to run for each event")
	return cmd
}

// run checks the flags, and watches the worlds once the cluster has answered.
func (f *watchFlags) run(c *base.Globals, cmd *cobra.Command, worlds []string) (err error) {
	req := &musterv1.WatchRequest{Worlds: worlds, Access: f.access}
	if f.from != "now" {
		req.From, err = strconv.ParseUint(f.from, 10, 64)
		if err != nil || req.From == 0 {
			return parse.Usagef("--from %q: give now, or the number of an event", f.from)
		}
	}
	req.Kinds, err = parseKinds(f.kinds)
	if err != nil {
		return err
	}
	return c.Wait(cmd, func(ctx, requestCtx context.Context, cluster *client.Cluster) error {
		if _, err := cluster.Status(requestCtx, &musterv1.StatusRequest{Local: true}); err != nil {
			return err
		}
		return f.watch(ctx, c, cmd, cluster, req)
	})
}

// watch prints each event, or runs the command of --exec for it. It returns nil if the user ends
// the watch: by Ctrl-C, by closing the output, or by a --timeout that was given.
func (f *watchFlags) watch(
	ctx context.Context, c *base.Globals, cmd *cobra.Command, cluster *client.Cluster, req *musterv1.WatchRequest,
) (err error) {
	ctx, cancel := base.WhileRead(ctx, cmd.OutOrStdout()) // The context ends if the output loses its reader.
	defer cancel()
	handle := func(a *musterv1.WatchResponse) error {
		if f.command != "" {
			return execEach(cmd.Context(), f.command, a.GetEvents(), cmd.OutOrStdout(), cmd.ErrOrStderr())
		}
		return printEvents(cmd.OutOrStdout(), a.GetEvents(), c.Output == "json")
	}
	req.Worlds, err = namesToWatch(ctx, c, cluster, req.Worlds)
	if err == nil {
		err = cluster.Watch(ctx, req, handle)
	}
	wasCanceled := errors.Is(ctx.Err(), context.Canceled)
	reachedGivenTimeout := errors.Is(err, context.DeadlineExceeded) && cmd.Flags().Changed("timeout")
	if wasCanceled || reachedGivenTimeout {
		return nil
	}
	return err
}

// parseKinds parses names such as world-status.
func parseKinds(texts []string) ([]musterv1.Event_Kind, error) {
	var kinds []musterv1.Event_Kind
	for _, text := range texts {
		kind, ok := musterv1.Event_Kind_value["KIND_"+strings.ToUpper(strings.ReplaceAll(text, "-", "_"))]
		if !ok || kind == 0 {
			var names []string
			for number := range musterv1.Event_Kind_name {
				if number != 0 {
					names = append(names, render.KindText(musterv1.Event_Kind(number)))
				}
			}
			slices.Sort(names)
			return nil, parse.Usagef("--kind %q: give one of %s", text, strings.Join(names, ", "))
		}
		kinds = append(kinds, musterv1.Event_Kind(kind))
	}
	return kinds, nil
}

// printEvents prints one line for each event.
func printEvents(out io.Writer, events []*musterv1.Event, asJSON bool) error {
	for _, e := range events {
		line := render.EventLine(e)
		if asJSON {
			text, err := webhook.JSON(e)
			if err != nil {
				return err
			}
			line = string(text)
		}
		if _, err := fmt.Fprintln(out, line); err != nil {
			return err
		}
	}
	return nil
}

// leaderPatience is how long a watch waits for a leader that can look up short names.
const leaderPatience = 3 * time.Second

// namesToWatch returns the full names of the jobs in args. Looking up a short name needs a leader,
// but a watch does not. So if no leader answers soon, the names are used as given.
func namesToWatch(ctx context.Context, c *base.Globals, cluster *client.Cluster, args []string) ([]string, error) {
	lookupCtx, cancel := context.WithTimeout(ctx, min(c.Timeout/2, leaderPatience))
	defer cancel()
	const fromLeader, stale = false, true
	names, err := lookup.FullNames(lookupCtx, cluster, args, fromLeader)
	if err != nil && lookupCtx.Err() != nil {
		return lookup.FullNames(ctx, cluster, args, stale)
	}
	return names, err
}
