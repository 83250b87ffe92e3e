package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/input"
)

// scheduleFlags are the flags of cordon, uncordon and drain.
type scheduleFlags struct {
	verb    string
	request *musterv1.ScheduleHostRequest
	grace   time.Duration
	noWait  bool
}

// NewSchedule returns the command that verb names: cordon, uncordon or drain. All three set the
// scheduling state of a host, which decides whether the host gets work.
func NewSchedule(c *base.Globals, verb string) *cobra.Command {
	req := &musterv1.ScheduleHostRequest{}
	f := &scheduleFlags{verb: verb, request: req}
	cmd := &cobra.Command{
		Use:     verb + " HOST",
		Example: "  muster " + verb + " node-c",
		Args: func(cmd *cobra.Command, args []string) error {
			if err := base.ExactArgs("one host")(cmd, args); err != nil {
				return fmt.Errorf("%w, or one list such as gpu1,gpu4", err)
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error { return f.run(c, cmd, args[0]) },
	}
	switch verb {
	case "cordon":
		req.State = musterv1.Scheduling_STATE_CORDONED
		cmd.Short = "Stop scheduling new jobs on a host"
		cmd.Long = "Stop scheduling new jobs on a host. Ranks that are already on the host keep running."
		cmd.Example += ` --reason "new disk"`
	case "uncordon": // The zero req.State lets the host get work.
		cmd.Short = "Resume scheduling on a host after a cordon, a drain or a failed check"
		cmd.Long = `Resume scheduling on a host after a cordon, a drain or a failed check. This also resets the host's
failure count, and ends the alarm about missing GPUs. To return a GPU that is out of service,
specify it with --gpu.`
	case "drain":
		req.State = musterv1.Scheduling_STATE_DRAINING
		cmd.Short = "Move or stop the jobs on a host, and stop scheduling new jobs on it"
		cmd.Long = `Stop scheduling new jobs on a host, and ask its ranks to exit. A job with --restart or --requeue
restarts on other hosts as soon as they have capacity. This restart does not count against
--max-restarts. Any other job is stopped entirely, including its ranks on other hosts.

The command waits until nothing is running on the host. It waits indefinitely unless you specify
--timeout.`
		cmd.Example += ` --grace 5m --reason "new disk"`
		flagdef.Grace(cmd, &f.grace, "grace", 0,
			"time that each rank has to exit before it is killed (default: the job's grace period)")
		flagdef.Bool(cmd, &f.noWait, "no-wait", false, "return without waiting for the ranks to exit")
	}
	cmd.Long += `

HOST can be a list, such as 'gpu[1-6]' or gpu1,gpu4. If any host in the list is unknown, the command
changes nothing.`
	if verb != "drain" {
		cmd.Example += "\n  muster " + verb + " node-c --gpu 3"
		flagdef.Names(cmd, &req.Gpus, "gpu", nil, "numbers or names of individual GPUs to act on, instead of the whole host")
	}
	if verb != "uncordon" {
		flagdef.Text(cmd, &req.Reason, "reason", "", "reason to show to users")
	}
	if verb == "drain" {
		addByAndStateDir(c, cmd, req)
	}
	return cmd
}

// scheduled is the result for one host.
type scheduled struct {
	Host   string     `json:"host"`
	Answer render.API `json:"answer"`

	answer *musterv1.ScheduleHostResponse
	text   string
}

// run checks the flags, and sends a request for each host. It waits for drains only after it has
// begun all of them.
func (f *scheduleFlags) run(c *base.Globals, cmd *cobra.Command, list string) error {
	if f.grace < 0 {
		return parse.Usagef("--grace %v: give a duration of 0 or more", f.grace)
	}
	if cmd.Flags().Changed("gpu") && len(f.request.Gpus) == 0 {
		return parse.Usagef("--gpu is empty: name a GPU, or omit the flag for the whole host")
	}
	hosts, err := expandHosts(list)
	if err != nil {
		return err
	}
	f.request.ProcTimeoutNs = int64(f.grace)
	return c.Wait(cmd, func(ctx, requestCtx context.Context, cluster *client.Cluster) error {
		if err := checkHostsExist(requestCtx, cluster, hosts); err != nil {
			return err
		}
		results, err := f.send(ctx, c.Timeout, cluster, hosts)
		if err != nil {
			return err
		}
		for _, r := range results {
			r.text, err = f.finish(ctx, cmd, cluster, r.Host, r.answer)
			if err != nil {
				return err
			}
		}
		write := func(t *render.Buffer) {
			for _, r := range results {
				t.Line("%s", r.text)
			}
		}
		if isList := hosts[0] != list; isList {
			return c.Printer(cmd).Value(map[string]any{"hosts": results}, write)
		}
		return c.Printer(cmd).Message(results[0].answer, write)
	})
}

// expandHosts returns the hosts that a list names, each once.
func expandHosts(list string) (hosts []string, _ error) {
	if !strings.ContainsAny(list, "[,") {
		return []string{list}, nil // the cluster explains a wrong name
	}
	all, err := input.Hosts(list)
	if err != nil {
		return nil, parse.Usagef("invalid host list: %w", err)
	}
	if len(all) == 0 {
		return nil, parse.Usagef("the list of hosts is empty: give names, such as 'gpu[1-6]'")
	}
	isSeen := map[string]bool{}
	for _, host := range all {
		if !isSeen[host] {
			hosts = append(hosts, host)
		}
		isSeen[host] = true
	}
	return hosts, nil
}

// checkHostsExist keeps a list with a misspelled name from taking effect in part.
func checkHostsExist(ctx context.Context, cluster *client.Cluster, hosts []string) error {
	const maxNamesInRequest = 1000
	if len(hosts) == 1 {
		return nil
	}
	for names := range slices.Chunk(hosts, maxNamesInRequest) {
		answer, err := cluster.Hosts(ctx, &musterv1.HostsRequest{Hosts: names})
		if err != nil {
			return err
		}
		for _, name := range names {
			if !slices.ContainsFunc(answer.Hosts, func(h *musterv1.HostView) bool { return h.Name == name }) {
				return fmt.Errorf("there is no host %.80q, so no host was changed: `muster hosts` lists them", name)
			}
		}
	}
	return nil
}

// send sends the request for each host, and ends at the first error.
func (f *scheduleFlags) send(ctx context.Context, timeout time.Duration, cluster *client.Cluster, hosts []string) (results []*scheduled, _ error) {
	for i, host := range hosts {
		req := proto.CloneOf(f.request)
		req.Host = host
		requestCtx, cancel := context.WithTimeout(ctx, timeout)
		answer, err := cluster.ScheduleHost(requestCtx, req)
		cancel()
		if err != nil && i > 0 {
			err = fmt.Errorf("host %s: %w; the earlier hosts in the list were already changed", host, err)
		}
		if err != nil {
			return nil, err
		}
		results = append(results, &scheduled{Host: host, Answer: render.API{Message: answer}, answer: answer})
	}
	return results, nil
}

// finish waits for the end of a drain, unless --no-wait or --by is given. Then it describes the
// state of the host, and the worlds that stop or move.
func (f *scheduleFlags) finish(
	ctx context.Context, cmd *cobra.Command, cluster *client.Cluster, host string, answer *musterv1.ScheduleHostResponse,
) (string, error) {
	if f.request.ByNs != 0 {
		return describePlannedDrain(f.request, host, answer), nil
	}
	state := fsm.SchedulingName(answer.GetScheduling().GetState())
	stopVerb, moveVerb := "Stopping", "Moving"
	if f.request.State == musterv1.Scheduling_STATE_DRAINING && !f.noWait {
		if err := waitDrained(ctx, cluster, host, answer.GetOperation(), cmd.ErrOrStderr()); err != nil {
			return "", err
		}
		state = "drained"
		stopVerb, moveVerb = "Stopped", "Moved"
	}
	var stopped, moved []string
	// With --state-dir the command uses the host's credential, which cannot read the worlds.
	if !cmd.Flags().Changed("state-dir") {
		stopped, moved = splitDrained(ctx, cluster, answer.GetWorlds())
	}
	text := f.hostSentence(host, state)
	if len(stopped) > 0 {
		text += fmt.Sprintf(" %s: %s.", stopVerb, strings.Join(stopped, ", "))
	}
	if len(moved) > 0 {
		text += fmt.Sprintf(" %s: %s.", moveVerb, strings.Join(moved, ", "))
	}
	return text, nil
}

// hostSentence describes the new state of a host, or that of its GPUs if --gpu is given.
func (f *scheduleFlags) hostSentence(host, state string) string {
	gpus := strings.Join(f.request.Gpus, ", ")
	if gpus == "" {
		return fmt.Sprintf("Host %s is %s.", host, state)
	}
	gpuState := "in service"
	if f.verb == "cordon" {
		gpuState = "out"
	}
	return fmt.Sprintf("Host %s has GPU %s %s.", host, gpus, gpuState)
}

// splitDrained divides the worlds of a drained host. Worlds with a restart policy move to other
// hosts, and the rest are stopped. It ignores errors, since the drain has succeeded.
func splitDrained(ctx context.Context, cluster *client.Cluster, worlds []string) (stopped, moved []string) {
	if len(worlds) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	view, _ := cluster.View(ctx, &musterv1.ViewRequest{Worlds: worlds, OmitProcs: true, IncludeEnded: true})
	latest := map[string]*musterv1.WorldView{}
	for _, w := range view.GetWorlds() {
		if w.GetGeneration() > latest[w.GetWorld()].GetGeneration() {
			latest[w.GetWorld()] = w
		}
	}
	for _, name := range worlds {
		if latest[name].GetSpec().GetRestart() != nil {
			moved = append(moved, name)
		} else {
			stopped = append(stopped, name)
		}
	}
	return stopped, moved
}

// waitDrained waits until the host runs no world, not even one that was stopping before the drain,
// or has left the cluster. operation identifies the stop that the drain began, and is 0 for none.
func waitDrained(ctx context.Context, cluster *client.Cluster, host string, operation uint64, warnings io.Writer) error {
	hadRanks := operation != 0
	for {
		answer, err := cluster.Hosts(ctx, &musterv1.HostsRequest{Hosts: []string{host}})
		if err != nil {
			return err
		}
		if len(answer.GetHosts()) == 0 || len(answer.Hosts[0].GetPlaces()) == 0 {
			if !hadRanks {
				return nil
			}
			return checkDrained(ctx, cluster, answer, operation, warnings)
		}
		hadRanks = true
		select {
		case <-ctx.Done():
			return fmt.Errorf("host %s still runs %s: %w", host, render.HostWorlds(answer.Hosts[0]), context.Cause(ctx))
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// checkDrained checks that the ranks of a drained host are known to have ended. It warns if the
// host is lost, and returns an error if the stop operation timed out without an answer.
func checkDrained(ctx context.Context, cluster *client.Cluster, hosts *musterv1.HostsResponse, operation uint64, warnings io.Writer) error {
	for _, h := range hosts.GetHosts() {
		if h.GetHealth() == musterv1.Health_HEALTH_EXPIRED || h.GetHealth() == musterv1.Health_HEALTH_CONNECTION_FAILURE {
			parse.Warn(warnings, "host "+h.GetName()+" is lost: if it is only disconnected, its programs keep running until it reconnects")
			return nil
		}
	}
	if operation == 0 {
		return nil
	}
	stop, err := cluster.ViewStop(ctx, operation)
	if client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_NOT_FOUND {
		return nil // The worlds have moved, which they do only after the host has answered or is lost.
	}
	return errors.Join(err, base.CheckConfirmed(stop, warnings))
}
