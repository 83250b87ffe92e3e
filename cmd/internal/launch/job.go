package launch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"muster/cmd/internal/daemon"
	"muster/cmd/internal/host/agent"
	"muster/cmd/internal/terminal"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// job is one execution of `muster run`.
type job struct {
	cluster *client.Cluster
	spec    *musterv1.WorldSpec
	replace bool          // reuse the name of an ended world
	single  bool          // no other machine takes part
	timeout time.Duration // of a request
	output  *terminal.Output
	log     io.Writer
	machine string   // the name of this node
	nodes   []string // the names of all nodes, if they are known
	lack    error    // why this node cannot run its ranks; nil if it can

	maxSilence time.Duration // how long the job waits for servers that do not answer; not positive = for ever
	silent     chan struct{} // closed when that time has passed
	leave      func()        // called before the connection to the cluster is closed

	generation uint64 // of the world, once it exists
	created    uint64 // number of the state when this node created the world, or found it
	absent     int    // nodes that had not joined, or were lost, when the world was last read
	ended      bool   // this node knows how the world ended
}

// run creates the world, hosts its ranks, and returns how the world ended.
func (j *job) run(ctx context.Context, cfg agent.Config) error {
	if err := j.create(ctx); err != nil {
		return err
	}
	if j.lack != nil {
		return j.endUnstarted(ctx)
	}
	cfg.Offer.Worlds = []*musterv1.ReservedWorld{{World: j.spec.GetWorld(), Generation: j.generation}}
	cfg.Hosts = j.hosts()
	cfg.NeverPauses = j.hosts() == 1 // no other machine can get its ranks
	cfg.OwnUser = true               // The ranks run as the user of this process.
	cfg.GPUs.IsUnreserved = j.spec.GetResources().GetGpus() == 0 && j.spec.GetExec().GetDevicesPerProc() == 0
	cfg.Confinement = agent.Confinement{Why: "'muster run' leaves limits to Slurm, or whatever has started it"}
	localAgent, err := agent.New(cfg)
	if err != nil {
		return err
	}
	backgroundCtx, stopBackground := context.WithCancel(context.Background())
	var wait sync.WaitGroup
	wait.Go(func() { j.reportWaiting(backgroundCtx) })
	wait.Go(func() { j.reportPull(backgroundCtx, localAgent) })
	if j.spec.GetOnFailure() == musterv1.FailurePolicy_FAILURE_POLICY_KEEP {
		wait.Go(func() { j.stopWhenAllEnded(backgroundCtx) })
	}
	finishEvents := j.reportEvents()
	stopReasons := j.watchForStop(ctx, backgroundCtx, localAgent)

	// The agent does not use ctx. Normally this node asks the cluster to stop the world, and the agent
	// returns when the world has ended. If that request is slow or fails, the agent stops the local
	// ranks by itself.
	agentCtx, cancelAgent := context.WithCancel(context.Background())
	defer cancelAgent()
	ended := make(chan error, 1)
	go func() { ended <- localAgent.Run(agentCtx, daemon.SecondInterrupt()) }()
	var reason error  // why this node stops the job
	var stopErr error // why its request to stop has failed
	for running := true; running; {
		select {
		case err = <-ended:
			running = false
		case reason = <-stopReasons:
			localStop := time.AfterFunc(stopPatience, localAgent.Stop)
			stopErr = j.stop(reason.Error())
			if stopErr != nil {
				fmt.Fprintf(j.log, "muster: cannot stop the ranks on other machines: %v\n", stopErr)
				cancelAgent()
			}
			localStop.Stop()
		}
	}
	stopBackground()
	wait.Wait()
	if errors.Is(err, agent.ErrSurplus) {
		finishEvents()
		return fmt.Errorf("this node is surplus: world %s already has its %d nodes (--nnodes); "+
			"run this command once on each node, and use a different --world for each job", j.spec.GetWorld(), j.hosts())
	}
	if stopErr != nil { // no server would report the outcome
		err = reason
	} else {
		err = j.outcome(reason, err)
	}
	finishEvents()
	j.output.Flush(ctx)
	return errors.Join(err, j.output.Failure())
}

// hosts returns how many nodes the job has at most.
func (j *job) hosts() int { return int(fsm.MaxSize(j.spec) / j.spec.GetProcsPerHost()) }

// leastHosts returns how many nodes the job needs.
func (j *job) leastHosts() int {
	return int(cmp.Or(j.spec.GetElastic().GetMinProcs(), fsm.Size(j.spec)) / j.spec.GetProcsPerHost())
}

// create creates the world or joins the one that another machine created. With --replace, it waits
// for an old world that is still stopping, and ends one whose machines have all crashed.
func (j *job) create(ctx context.Context) error {
	name := j.spec.GetWorld()
	if j.replace {
		if err := j.endCrashed(ctx); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, j.timeout)
	defer cancel()
	for {
		created, err := j.cluster.UpsertWorld(ctx, &musterv1.UpsertWorldRequest{Spec: j.spec, ReplaceEnded: j.replace})
		reason := client.RefusalOf(err).GetReason()
		mustAwaitOld := j.replace && reason == musterv1.Reason_REASON_WORLD_STOPPING
		switch {
		case err == nil && j.single && !created.GetChanged():
			return fmt.Errorf("another run is using world %s (generation %d); stop it with 'muster world stop %s'",
				name, created.GetGeneration(), name)
		case reason == musterv1.Reason_REASON_WORLD_ENDED:
			return fmt.Errorf("%w (--replace)%s", err, j.stoppedEarly(ctx))
		case reason == musterv1.Reason_REASON_CONTRADICTS && !j.single:
			// This node's spec differs from the world's. labelRefusal shows the waiting nodes why.
			if err := j.checkDigest(ctx); err != nil {
				j.labelRefusal(ctx, "its image has another digest")
				return err
			}
			j.labelRefusal(ctx, client.RefusalOf(err).GetMessage())
			return err
		case !mustAwaitOld: // success, or any other error
			j.generation = created.GetGeneration()
			j.created = created.GetNumber()
			return err
		}
		if err := j.awaitOldWorld(ctx); err != nil {
			return err
		}
	}
}

// awaitOldWorld returns when the world that still has the name of this job has ended.
func (j *job) awaitOldWorld(ctx context.Context) error {
	old, err := j.world(ctx, &musterv1.ViewRequest{OmitProcs: true})
	if err != nil || old == nil {
		return err
	}
	_, err = j.cluster.WaitWorld(ctx, j.spec.GetWorld(), old.GetGeneration(), client.UntilEnded)
	return err
}

// stoppedEarly returns a suffix for an error message if the world was stopped before it was live,
// and otherwise "". This node is then probably late for a job that another node has ended. So
// stoppedEarly also sets j.ended, and the heads need not wait for this node.
func (j *job) stoppedEarly(ctx context.Context) string {
	view, _ := j.cluster.ViewAll(ctx, &musterv1.ViewRequest{Worlds: []string{j.spec.GetWorld()}, OmitProcs: true, IncludeEnded: true})
	if j.single || len(view.GetWorlds()) == 0 {
		return ""
	}
	last := slices.MaxFunc(view.GetWorlds(), func(a, b *musterv1.WorldView) int { return cmp.Compare(a.GetGeneration(), b.GetGeneration()) })
	mayHaveRun := last.GetCondition().GetWasLive() || last.GetAttempt() > 1
	if last.GetCondition().GetStatus() != musterv1.Status_STATUS_STOPPED || mayHaveRun {
		return ""
	}
	j.ended = true
	return "; it was stopped before it was live: " + last.GetCondition().GetReason()
}

// endCrashed stops an earlier run of the job if all its machines have crashed. It polls until
// either a machine sends a heartbeat or the leases of all machines have expired.
func (j *job) endCrashed(ctx context.Context) error {
	reportAges := map[string]int64{}
	for {
		requestCtx, cancel := context.WithTimeout(ctx, j.timeout)
		defer cancel()
		old, err := j.world(requestCtx, &musterv1.ViewRequest{OmitProcs: true})
		if err != nil || old == nil {
			return err
		}
		answer, err := j.cluster.Hosts(requestCtx, &musterv1.HostsRequest{World: j.spec.GetWorld()})
		if err != nil {
			return err
		}
		if len(answer.GetHosts()) < j.leastHosts() {
			return nil // The world waits for this machine.
		}
		hasReported := updateReportAges(reportAges, answer.GetHosts())
		if hasReported {
			return nil
		}
		if !slices.ContainsFunc(answer.GetHosts(), isAlive) {
			_, err := j.cluster.Stop(requestCtx, &musterv1.StopRequest{
				Worlds:     []string{j.spec.GetWorld()},
				Generation: old.GetGeneration(),
				Reason:     "all its machines were lost, and it is run again",
			})
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// updateReportAges stores the age of each host's last report under its name. It returns true as
// soon as it finds a living host whose age has fallen, since that host has reported meanwhile.
func updateReportAges(ages map[string]int64, hosts []*musterv1.HostView) (hasReported bool) {
	for _, h := range hosts {
		age, known := ages[h.GetName()]
		if isAlive(h) && known && h.GetReportAgeNs() < age {
			return true
		}
		ages[h.GetName()] = h.GetReportAgeNs()
	}
	return false
}

func isAlive(h *musterv1.HostView) bool { return h.GetHealth() == musterv1.Health_HEALTH_ALIVE }

// world returns the world, or nil if it does not exist or has ended.
func (j *job) world(ctx context.Context, req *musterv1.ViewRequest) (*musterv1.WorldView, error) {
	req.Worlds = []string{j.spec.GetWorld()}
	view, err := j.cluster.ViewAll(ctx, req)
	if err != nil {
		return nil, err
	}
	for _, world := range view.GetWorlds() {
		if j.generation == 0 || world.GetGeneration() == j.generation {
			return world, nil
		}
	}
	return nil, nil
}

// outcome waits for the world to end, and returns nil if it completed. stopReason, which is set if
// this node stopped the job, takes precedence. agentErr counts only if the wait fails.
func (j *job) outcome(stopReason, agentErr error) error {
	ctx, cancel := context.WithTimeout(context.Background(), j.timeout)
	defer cancel()
	world, err := j.cluster.WaitWorld(ctx, j.spec.GetWorld(), j.generation, client.UntilEnded)
	j.ended = err == nil
	switch {
	case stopReason != nil:
		return stopReason
	case err != nil && agentErr != nil:
		return agentErr
	case err != nil:
		return err
	}
	return Outcome(world)
}
