package admin

import (
	"cmp"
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

// scheduleFlags are the flags of cordon, uncordon, drain and remove-host.
type scheduleFlags struct {
	verb    string
	request *musterv1.ScheduleHostRequest
	grace   time.Duration
	noWait  bool
}

// NewSchedule returns the command that verb names: cordon, uncordon, drain or remove-host. All of
// them decide whether a host gets work.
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
		cmd.Long = `Stop scheduling new jobs on a host. Ranks that are already on the host keep running.

Jobs wait up to five minutes for a lost host, since it may only be cut off. If you know that its
machine is off, --powered-off ends that wait. If a new agent has taken the name of the host, the
flag refers to the programs of the earlier agent.`
		cmd.Example += ` --reason "new disk"`
		flagdef.Bool(cmd, &req.IsOff, "powered-off", false,
			"state that the machine of this lost host is off, so that its jobs fail or restart now; if it still runs, a rank can run twice")
	case "uncordon": // The zero req.State lets the host get work.
		cmd.Short = "Resume scheduling on a host after a cordon, a drain or a failed check"
		cmd.Long = `Resume scheduling on a host after a cordon, a drain or a failed check. This also resets the host's
failure count, and ends the alarm about missing GPUs. To return a GPU that is out of service,
specify it with --gpu.`
	case "drain":
		req.State = musterv1.Scheduling_STATE_DRAINING
		cmd.Short = "Move the restartable jobs off a host, and wait for the others to end"
		cmd.Long = `Stop scheduling new jobs on a host, and move the jobs that have --restart. They restart on other
hosts as soon as those have capacity, which does not count against --max-restarts. All other jobs
keep running until they end, including those of sbatch and those with only --requeue.

With --yes, the drain stops those jobs too, including their ranks on other hosts. Jobs of sbatch and
jobs with --requeue then start again from the beginning, and the others end for good. On a terminal,
the command offers to stop them.

The command waits until nothing is running on the host. It waits indefinitely unless you specify
--timeout. If you interrupt the command, the drain continues.`
		cmd.Example += ` --reason "new disk"` + "\n  muster drain node-c --yes --grace 5m"
		flagdef.Bool(cmd, &req.StopAll, "yes", false, "also stop the jobs without --restart, instead of waiting for them")
		flagdef.Grace(cmd, &f.grace, "grace", 0,
			"time that each rank has to exit before it is killed (default: the job's grace period)")
		flagdef.Bool(cmd, &f.noWait, "no-wait", false, "return without waiting for the ranks to exit")
	case "remove-host":
		req.Remove = true
		cmd.Short = "Remove a host that will not return from the pool"
		cmd.Long = `Remove a host that has left or is lost, along with its labels and its cordon. Without this command,
the pool remembers such a host for the retention period, and a cordoned host indefinitely.

Stop the agent first. If an agent with that name starts later, it joins as a new host. To keep the
agent out, revoke its identity.`
	}
	cmd.Long += `

HOST can be a list, such as 'gpu[1-6]' or gpu1,gpu4. The command changes all of its hosts at once.
If any host in the list is unknown, the command changes nothing.`
	if verb == "cordon" || verb == "uncordon" {
		cmd.Example += "\n  muster " + verb + " node-c --gpu 3"
		flagdef.Names(cmd, &req.Gpus, "gpu", nil, "numbers or names of individual GPUs to act on, instead of the whole host")
	}
	if verb == "cordon" || verb == "drain" {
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
}

// run checks the flags, changes the hosts, and waits for their drains.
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
		if isOneHost(requestCtx, cluster, list) {
			hosts = []string{list}
		}
		if err := checkHostsExist(requestCtx, cluster, hosts); err != nil {
			return err
		}
		if err := f.adaptToOldRules(requestCtx, cluster, hosts); err != nil {
			return err
		}
		results, err := f.send(ctx, c.Timeout, cluster, hosts)
		if err != nil {
			return err
		}
		if err := f.offerToStop(ctx, c, cmd, cluster, results); err != nil {
			return err
		}
		lines, err := f.finish(ctx, cmd, cluster, results)
		if err != nil {
			return err
		}
		write := func(t *render.Buffer) {
			for _, line := range lines {
				t.Line("%s", line)
			}
		}
		if isList := hosts[0] != list; isList {
			return c.Printer(cmd).Value(map[string]any{"hosts": results}, write)
		}
		return c.Printer(cmd).Message(results[0].answer, write)
	})
}

// hostSeparators may stand between the hosts of a list, like a comma. But a name may contain them.
const hostSeparators = "; \t\r\n"

// isOneHost reports whether a text that looks like a list is the name of a host. It ignores errors,
// which the next request meets again.
func isOneHost(ctx context.Context, cluster *client.Cluster, text string) bool {
	if !strings.ContainsAny(text, hostSeparators) || len(text) > fsm.MaxName {
		return false
	}
	answer, _ := cluster.Hosts(ctx, &musterv1.HostsRequest{Hosts: []string{text}})
	return len(answer.GetHosts()) == 1
}

// expandHosts returns the hosts that a list names, each once.
func expandHosts(list string) (hosts []string, _ error) {
	if !strings.ContainsAny(list, "[,"+hostSeparators) {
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

// maxNamesInRequest is the limit of HostsRequest.hosts.
const maxNamesInRequest = 1000

// checkHostsExist keeps a list with a misspelled name from taking effect in part.
func checkHostsExist(ctx context.Context, cluster *client.Cluster, hosts []string) error {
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

// send changes the hosts with as few requests as the cluster allows, and ends at the first error.
func (f *scheduleFlags) send(ctx context.Context, timeout time.Duration, cluster *client.Cluster, hosts []string) (results []*scheduled, _ error) {
	for names := range slices.Chunk(hosts, fsm.MaxScheduledHosts) {
		requestCtx, cancel := context.WithTimeout(ctx, timeout)
		answers, err := f.sendOne(requestCtx, cluster, names)
		cancel()
		if err != nil && len(results) > 0 {
			err = fmt.Errorf("host %s: %w; the earlier hosts in the list were already changed", names[0], err)
		}
		if err != nil {
			return nil, err
		}
		for i, answer := range answers {
			results = append(results, &scheduled{Host: names[i], Answer: render.API{Message: answer}, answer: answer})
		}
	}
	return results, nil
}

// sendOne sends one request, and returns the answer for each of its hosts.
func (f *scheduleFlags) sendOne(ctx context.Context, cluster *client.Cluster, hosts []string) ([]*musterv1.ScheduleHostResponse, error) {
	req := proto.CloneOf(f.request)
	if len(hosts) == 1 {
		req.Host = hosts[0]
		answer, err := cluster.ScheduleHost(ctx, req)
		return []*musterv1.ScheduleHostResponse{answer}, err
	}
	req.Hosts = hosts
	answer, err := cluster.ScheduleHost(ctx, req)
	return answer.GetHosts(), err
}

// finish waits for the end of the drains, unless --no-wait or --by is given. Then it returns a line
// for each host, with its state and what happens to its worlds.
func (f *scheduleFlags) finish(ctx context.Context, cmd *cobra.Command, cluster *client.Cluster, results []*scheduled) (lines []string, _ error) {
	if f.request.ByNs != 0 {
		return describePlannedDrains(ctx, cmd.ErrOrStderr(), cluster, f.request, results), nil
	}
	waits := f.isDrainNow() && !f.noWait
	if waits {
		for _, r := range results {
			err := waitDrained(ctx, cluster, r, cmd.ErrOrStderr())
			if err != nil {
				return nil, err
			}
		}
	}
	// With --state-dir the command uses the host's credential, which cannot read the worlds.
	readsWorlds := !cmd.Flags().Changed("state-dir")
	movesEnd := time.Now().Add(moveWait)
	for _, r := range results {
		state := fsm.SchedulingName(r.answer.GetScheduling().GetState())
		worlds := ""
		switch {
		case waits:
			state = "drained"
		case f.request.Remove:
			state = "removed"
		}
		switch {
		case readsWorlds && waits:
			worlds = describeDrainedWorlds(ctx, cluster, r.answer.GetWorlds(), movesEnd)
		case readsWorlds:
			worlds = describeDrainingWorlds(ctx, cluster, r.answer.GetWorlds())
		}
		if !waits && f.isDrainNow() {
			worlds += listSentence("Waiting for", r.answer.GetAwaitedWorlds())
		}
		lines = append(lines, f.hostSentence(r.Host, state)+worlds)
	}
	return lines, nil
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

// waitDrained waits until the host runs no world, not even one that was stopping before the drain,
// or has left the cluster.
func waitDrained(ctx context.Context, cluster *client.Cluster, drain *scheduled, warnings io.Writer) error {
	host, operation := drain.Host, drain.answer.GetOperation()
	hadRanks := operation != 0
	for began := time.Now(); ; {
		answer, err := cluster.Hosts(ctx, &musterv1.HostsRequest{Hosts: []string{host}})
		if err != nil {
			return err
		}
		if len(answer.GetHosts()) > 0 && wasOpened(drain, answer.Hosts[0]) {
			return fmt.Errorf("host %s is not drained: it was uncordoned meanwhile, and takes jobs again", host)
		}
		if len(answer.GetHosts()) == 0 || !render.RunsJobs(answer.Hosts[0]) {
			if !hadRanks {
				return nil
			}
			return checkDrained(ctx, cluster, answer, operation, warnings)
		}
		hadRanks = true
		select {
		case <-ctx.Done():
			worlds := cmp.Or(render.HostWorlds(answer.Hosts[0]), "jobs of other teams")
			return fmt.Errorf("host %s still runs %s: %w", host, worlds, context.Cause(ctx))
		case <-time.After(min(max(time.Since(began)/20, 100*time.Millisecond), 2*time.Second)): // jobs may take days
		}
	}
}

// wasOpened reports whether a host that a drain has closed is open again.
func wasOpened(drain *scheduled, h *musterv1.HostView) bool {
	return drain.answer.GetScheduling().GetWaits() && h.GetScheduling().GetState() == musterv1.Scheduling_STATE_UNSPECIFIED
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
