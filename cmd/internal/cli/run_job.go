package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/agent"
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
	console *console
	flush   func(context.Context) // shows the rest of the output
	log     io.Writer
	machine string   // this one's name
	nodes   []string // of the job, if they are known

	silence time.Duration // after which servers that do not answer are given up; not positive = never
	silent  chan struct{} // closed then

	generation uint64 // of the world, once it exists
	absent     int    // nodes that had not joined, or were lost, when the world was last read
	ended      bool   // this node knows how the world ended
}

// run creates the world, hosts its ranks, and returns how the world ended.
func (j *job) run(ctx context.Context, cfg agent.Config) error {
	if err := j.create(ctx); err != nil {
		return err
	}
	cfg.Offer.Worlds = []*musterv1.ReservedWorld{{World: j.spec.GetWorld(), Generation: j.generation}}
	cfg.Hosts = j.hosts()
	local, err := agent.New(cfg)
	if err != nil {
		return err
	}
	background, end := context.WithCancel(context.Background())
	var wait sync.WaitGroup
	wait.Go(func() { j.reportWaiting(background) })
	if j.spec.GetOnFailure() == musterv1.FailurePolicy_FAILURE_POLICY_KEEP {
		wait.Go(func() { j.stopWhenAllEnded(background) })
	}
	stopped := j.awaitStop(ctx, background, local)

	// The agent outlives the order to stop, which ends the world, which ends the agent. Only if the
	// cluster cannot be told, the agent stops its ranks by itself.
	serving, abandon := context.WithCancel(context.Background())
	defer abandon()
	ended := make(chan error, 1)
	go func() { ended <- local.Run(serving, secondInterrupt()) }()
	var reason *stopReason
	var stopErr error
	for running := true; running; {
		select {
		case err = <-ended:
			running = false
		case reason = <-stopped:
			late := time.AfterFunc(stopPatience, local.Stop)
			if stopErr = j.stop(reason.text); stopErr != nil {
				fmt.Fprintf(j.log, "muster: stopping the ranks on other machines failed: %v\n", stopErr)
				abandon()
			}
			late.Stop()
		}
	}
	end()
	wait.Wait()
	if errors.Is(err, agent.ErrSurplus) {
		return fmt.Errorf("this node is surplus: world %s has its %d nodes already (--nnodes); run this command once on each node, "+
			"and give another job another --world", j.spec.GetWorld(), j.hosts())
	}
	if stopErr != nil { // no server would report the outcome
		err = reason.asError()
	} else {
		err = j.outcome(reason, err)
	}
	j.flush(ctx)
	return errors.Join(err, j.console.failure())
}

// stopPatience is how long a job that is stopped waits for the cluster before it signals its own
// ranks. The sender of SIGTERM may follow it with SIGKILL after ten seconds.
const stopPatience = 2 * time.Second

// stopReason is why this process stops the job, and the exit code that says so.
type stopReason struct {
	code int
	text string
}

func (r *stopReason) asError() error { return &codedError{r.code, errors.New(r.text)} }

// awaitStop yields the first reason to stop the job. It passes signals on to the ranks until
// passing ends.
func (j *job) awaitStop(ctx, passing context.Context, local *agent.Agent) <-chan *stopReason {
	reasons := make(chan *stopReason, 1)
	signals := make(chan os.Signal, 16)
	notify(signals, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2)
	hadTerminal := hasTerminal()
	go func() {
		interrupted, noReader, silent, stopping := ctx.Done(), j.console.noReader, j.silent, false
		stop := func(code int, text string) {
			if !stopping {
				reasons <- &stopReason{code, text}
			}
			interrupted, noReader, silent, stopping = nil, nil, nil, true
		}
		for {
			select {
			case <-passing.Done():
				return
			case <-interrupted:
				stop(signalExit+int(signalOf(ctx)), "interrupted by "+unix.SignalName(signalOf(ctx)))
			case <-noReader:
				stop(signalExit+int(syscall.SIGPIPE), "the reader of the output has gone")
			case <-silent:
				stop(exitNoAnswer, fmt.Sprintf("no server of this job's cluster has answered for %v: its nodes were lost", j.silence))
			case s := <-signals:
				switch {
				case s == syscall.SIGQUIT:
					stop(signalExit+int(syscall.SIGQUIT), "interrupted by SIGQUIT")
				case s == syscall.SIGHUP && hadTerminal && !hasTerminal():
					stop(signalExit+int(syscall.SIGHUP), "the terminal was closed")
				case s == syscall.SIGHUP && (stopping || comesWithStop(ctx)): // it would kill most programs
				default:
					local.Signal(s.(syscall.Signal))
				}
			}
		}
	}()
	return reasons
}

// hasTerminal reports whether this process has a controlling terminal.
func hasTerminal() bool {
	terminal, err := os.OpenFile("/dev/tty", os.O_RDWR, 0)
	if err == nil {
		_ = terminal.Close()
	}
	return err == nil
}

// hosts returns how many nodes the job has.
func (j *job) hosts() int { return int(j.spec.GetShape().GetDims()[0] / j.spec.GetProcsPerHost()) }

// waitingSoon is how long the job may wait for something before the user is told.
const waitingSoon = 3 * time.Second

// reportWaiting tells the user what the job waits for, when that takes long enough to wonder.
func (j *job) reportWaiting(ctx context.Context) {
	const interval = 500 * time.Millisecond
	var reported, now string
	since := time.Now()
	var failing time.Time // since when no server has answered; zero while one does
	for ticker := time.NewTicker(interval); ; {
		select {
		case <-ctx.Done():
			ticker.Stop()
			return
		case <-ticker.C:
		}
		text, err := j.waitsFor(ctx)
		if err == nil {
			failing = time.Time{}
		} else if text = fmt.Sprintf("waiting for a server to answer: %v", err); failing.IsZero() {
			failing = time.Now()
		} else if j.silence > 0 && time.Since(failing) > j.silence {
			close(j.silent)
			return
		}
		if text != now {
			now, since = text, time.Now()
		}
		if now != reported && time.Since(since) >= waitingSoon {
			reported = now
			if now != "" {
				fmt.Fprintf(j.log, "muster: %s\n", now)
			}
		}
	}
}

// waitsFor returns what keeps the job from running, or an empty text.
func (j *job) waitsFor(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, j.timeout)
	defer cancel()
	why, err := j.cluster.Explain(ctx, &musterv1.ExplainRequest{World: j.spec.GetWorld()})
	if err != nil || why.GetWorld().GetGeneration() != j.generation {
		return "", err
	}
	condition := why.GetWorld().GetCondition()
	switch condition.GetStatus() {
	case musterv1.Status_STATUS_RESTARTING:
		return fmt.Sprintf("restarting: %s", condition.GetReason()), nil
	case musterv1.Status_STATUS_PENDING, musterv1.Status_STATUS_STARTING, musterv1.Status_STATUS_UNHEALTHY, musterv1.Status_STATUS_LIVE:
	default:
		return "", nil
	}
	present, err := j.presentNodes(ctx)
	if err != nil {
		return "", err
	}
	j.absent = max(j.hosts()-len(present), 0)
	switch {
	case why.GetWorld().GetFirstCause() != nil && condition.GetStatus() == musterv1.Status_STATUS_UNHEALTHY:
		return fmt.Sprintf("%s; if that lasts, all ranks are stopped (--eviction)", condition.GetReason()), nil
	case j.absent > 0:
		return fmt.Sprintf("waiting for %d of %d nodes: %seach must run this command with --world %s%s%s",
			j.absent, j.hosts(), j.missingNodes(present), j.spec.GetWorld(), srunHint(), refusals(why.GetWorld())), nil
	}
	return "", nil
}

// presentNodes returns the names of the nodes that have joined and are alive.
func (j *job) presentNodes(ctx context.Context) (names []string, err error) {
	answer, err := j.cluster.Hosts(ctx, &musterv1.HostsRequest{World: j.spec.GetWorld()})
	for _, h := range answer.GetHosts() {
		if h.GetHealth() == musterv1.Health_HEALTH_ALIVE {
			names = append(names, h.GetName())
		}
	}
	return names, err
}

// missingNodes names the nodes that are not present, if the names are known.
func (j *job) missingNodes(present []string) string {
	if len(j.nodes) != j.hosts() {
		return ""
	}
	missing := slices.DeleteFunc(slices.Clone(j.nodes), func(node string) bool { return slices.Contains(present, node) })
	return strings.Join(missing, ", ") + ": "
}

// refusedLabel begins the labels of a world that say why a node does not take part.
const refusedLabel = "refused "

// refusals returns why nodes do not take part.
func refusals(world *musterv1.WorldView) (text string) {
	for _, label := range world.GetLabels() {
		if node, ok := strings.CutPrefix(label.GetKey(), refusedLabel); ok {
			text += fmt.Sprintf("; %s was refused: %s", node, label.GetValue())
		}
	}
	return text
}

// labelRefusal tells the nodes that wait for this one why it does not take part.
func (j *job) labelRefusal(ctx context.Context, refused *musterv1.Refusal) {
	if world, _ := j.world(ctx, &musterv1.ViewRequest{OmitProcs: true}); world != nil {
		_, _ = j.cluster.UpsertWorld(ctx, &musterv1.UpsertWorldRequest{
			Spec: world.GetSpec(), Labels: []*musterv1.Label{{Key: refusedLabel + j.machine, Value: refused.GetMessage()}},
		})
	}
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
		switch reason := client.RefusalOf(err).GetReason(); {
		case err == nil && j.single && !created.GetChanged():
			return fmt.Errorf("another run is using world %s (generation %d); 'muster world stop %s' ends it", name, created.GetGeneration(), name)
		case reason == musterv1.Reason_REASON_WORLD_ENDED:
			return fmt.Errorf("%w (--replace)", err)
		case reason == musterv1.Reason_REASON_CONTRADICTS && !j.single:
			j.labelRefusal(ctx, client.RefusalOf(err))
			return err
		case reason != musterv1.Reason_REASON_WORLD_STOPPING || !j.replace:
			j.generation = created.GetGeneration()
			return err
		}
		old, err := j.world(ctx, &musterv1.ViewRequest{OmitProcs: true})
		if err != nil {
			return err
		}
		if old == nil {
			continue // it has ended
		}
		if _, err := j.cluster.WaitWorld(ctx, name, old.GetGeneration(), client.UntilEnded); err != nil {
			return err
		}
	}
}

// endCrashed ends an earlier run of the job if all its machines have crashed. They have if none
// reports until its lease ends.
func (j *job) endCrashed(ctx context.Context) error {
	youngest := map[string]int64{} // report ages, by host
	for {
		attempt, cancel := context.WithTimeout(ctx, j.timeout)
		defer cancel()
		old, err := j.world(attempt, &musterv1.ViewRequest{OmitProcs: true})
		if err != nil || old == nil {
			return err
		}
		answer, err := j.cluster.Hosts(attempt, &musterv1.HostsRequest{World: j.spec.GetWorld()})
		if err != nil || len(answer.GetHosts()) < j.hosts() {
			return err // it waits for this machine
		}
		lost := true
		for _, h := range answer.GetHosts() {
			age, known := youngest[h.GetName()]
			if h.GetHealth() == musterv1.Health_HEALTH_ALIVE {
				lost = false
				if known && h.GetReportAgeNs() < age {
					return nil // it has reported
				}
			}
			youngest[h.GetName()] = h.GetReportAgeNs()
		}
		if lost {
			_, err := j.cluster.Stop(attempt, &musterv1.StopRequest{
				Worlds: []string{j.spec.GetWorld()}, Generation: old.GetGeneration(), Reason: "all its machines were lost, and it is run again",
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

func (j *job) stop(reason string) error {
	ctx, cancel := context.WithTimeout(context.Background(), j.timeout)
	defer cancel()
	answer, err := j.cluster.Stop(ctx, &musterv1.StopRequest{
		Worlds: []string{j.spec.GetWorld()}, Reason: reason,
	})
	return errors.Join(err, unknownWorlds(answer))
}

// stopWhenAllEnded stops a world that keeps going after failures once its last rank has ended. The
// cluster itself would wait for a restart of the failed ranks.
func (j *job) stopWhenAllEnded(ctx context.Context) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		if ended, err := j.allEnded(ctx); err != nil || !ended {
			continue
		}
		if err := j.stop("every rank has ended"); err != nil {
			fmt.Fprintf(j.log, "muster: stopping the world after its last rank ended failed: %v\n", err)
			continue
		}
		return
	}
}

// allEnded reports whether a rank has failed and all others have ended, too. It lists the ranks
// only after a failure.
func (j *job) allEnded(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, j.timeout)
	defer cancel()
	world, err := j.world(ctx, &musterv1.ViewRequest{OmitProcs: true})
	if err != nil || world.GetFirstCause() == nil {
		return false, err
	}
	if world, err = j.world(ctx, &musterv1.ViewRequest{}); err != nil {
		return false, err
	}
	ended := uint32(0)
	for _, p := range world.GetProcs() {
		if p.GetAssignment().GetState() == musterv1.Assignment_STATE_ENDED {
			ended++
		}
	}
	return ended > 0 && ended == world.GetWanted(), nil
}

// exitHostFault means that a machine was at fault and not the program, so scripts can run the job
// again.
const exitHostFault = 93

// signalExit is added to the number of a signal that ended a program, as shells do.
const signalExit = 128

// outcome returns nil if the world completed, else an error with the exit code of the command.
func (j *job) outcome(stopped *stopReason, agentErr error) error {
	ctx, cancel := context.WithTimeout(context.Background(), j.timeout)
	defer cancel()
	world, err := j.cluster.WaitWorld(ctx, j.spec.GetWorld(), j.generation, client.UntilEnded)
	j.ended = err == nil
	switch {
	case stopped != nil:
		return stopped.asError()
	case err != nil && agentErr != nil:
		return agentErr
	case err != nil:
		return err
	}
	exit := world.GetFirstCause().GetExit()
	if world.GetFirstCause().GetFault() == musterv1.Cause_FAULT_HOST {
		return &codedError{exitHostFault, errors.New(world.GetCondition().GetReason())}
	}
	switch status := world.GetCondition().GetStatus(); {
	case status == musterv1.Status_STATUS_COMPLETED:
		return nil
	case status == musterv1.Status_STATUS_STOPPED && exit != nil: // the failure counts, not the stop
		return &codedError{rankCode(exit), errors.New(world.GetFirstCause().GetText())}
	case status == musterv1.Status_STATUS_STOPPED:
		return fmt.Errorf("stopped: %s", world.GetCondition().GetReason())
	}
	return &codedError{rankCode(exit), errors.New(world.GetCondition().GetReason())}
}

// rankCode returns the exit code of a failed rank as a shell reports it; never 0.
func rankCode(exit *musterv1.Exit) int {
	switch {
	case exit.GetSignal() != 0:
		return signalExit + int(exit.GetSignal())
	case exit.GetCode() != 0:
		return int(exit.GetCode())
	}
	return exitFailed
}
