package batch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/render"
	"muster/cmd/internal/slurm"
	"muster/cmd/internal/terminal"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// An allocation waits for its dependencies, for its turn in the queue, and for its nodes to start
// and meet. --immediate bounds the first two, and a --timeout that is given bounds all.

const (
	errNotAllocated slurm.Message = "Unable to allocate resources"
	errBusy         slurm.Message = "Requested nodes are busy"
)

var errGone = errors.New("it was deleted, or the cluster was restored from a backup without it")

// acquire waits for the nodes, and begins to hold them.
func (a *allocation) acquire(ctx context.Context) error {
	ctx, cancel := a.IfTimeoutGiven(base.ForWait(ctx), a.cmd)
	defer cancel()
	hasQueued := false
	announceHold := sync.OnceFunc(func() { a.infof("Job is in held state, pending scheduler release") })
	for began := time.Now(); ; pause(ctx, began) {
		world, err := a.viewWorld(ctx)
		isQueued := world == nil || world.GetCondition().GetStatus() == musterv1.Status_STATUS_PENDING
		if isQueued && a.isHeld {
			announceHold()
		}
		switch {
		case err != nil:
		case isEnding(world):
			err = fmt.Errorf("job %d has ended: %w", a.id, whyEnded(world))
		case isQueued && a.immediate > 0 && time.Since(began) >= a.immediate:
			err = errBusy
		case isQueued && !hasQueued:
			hasQueued = true
			err = a.announceWait(ctx)
		case isQueued:
		case firstNode(world).GetState() == musterv1.Assignment_STATE_STARTED:
			a.order = firstNode(world).GetOrder()
			err = a.takeHold(ctx)
		}
		if err != nil {
			return err
		}
		if a.hold != nil {
			break
		}
	}
	if hasQueued && a.immediate == 0 {
		a.infof("job %d has been allocated resources", a.id)
	}
	return nil
}

// takeHold enters the job, and sets a.hold. The wait may have taken hours, so it returns a failure
// only if that lasts. By then an election is over, or the job shows why it could not start. It
// counts tries and not time, which also passes in an outage or after Ctrl-Z.
func (a *allocation) takeHold(ctx context.Context) (err error) {
	const maxFailures, interval = 30, 500 * time.Millisecond
	a.visit, err = a.enter(ctx, a.cluster, a.world)
	if err == nil {
		a.hold, err = a.visit.Hold()
		if err == nil {
			return nil
		}
		a.visit.Close()
	}
	a.failures++
	if a.failures >= maxFailures {
		return err
	}
	select {
	case <-ctx.Done(): // the next call returns the error
	case <-time.After(interval):
	}
	return nil
}

// pause is short at first, since an idle pool starts a job within milliseconds.
func pause(ctx context.Context, began time.Time) {
	const shortest, longest = 2 * time.Millisecond, time.Second
	select {
	case <-ctx.Done(): // the next call returns the error
	case <-time.After(min(shortest+time.Since(began)/16, longest)):
	}
}

// announceWait says that the job waits. It fails if the pool has hosts, but none for allocations.
func (a *allocation) announceWait(ctx context.Context) error {
	pool, err := a.cluster.Hosts(ctx, &musterv1.HostsRequest{PageSize: fsm.MaxPage})
	if err != nil {
		return err
	}
	takesSteps := func(h *musterv1.HostView) bool { return slices.Contains(h.GetSpec().GetFeatures(), slurm.FeatureSrun) }
	isWholePool := len(pool.Hosts) > 0 && pool.NextPageToken == ""
	if isWholePool && !slices.ContainsFunc(pool.Hosts, takesSteps) {
		return errors.New("all hosts have --no-exec; use sbatch, or ask an operator")
	}
	if a.immediate > 0 {
		return nil
	}
	if a.cmd.Name() == "salloc" {
		a.infof("Pending job allocation %d", a.id)
	}
	a.infof("job %d queued and waiting for resources", a.id)
	a.printNotes()
	why := a.queryQueue(ctx)
	if why != "" && terminal.IsTerminal(a.cmd.ErrOrStderr()) {
		a.infof("job %d waits: %s", a.id, why)
	}
	return nil
}

// queryQueue returns why the job waits, if known.
func (a *allocation) queryQueue(ctx context.Context) (why string) {
	if a.world == "" {
		return ""
	}
	queue, _ := a.cluster.Queue(ctx, &musterv1.QueueRequest{Worlds: []string{a.world}}) // viewWorld reports a lasting error
	if len(queue.GetWorlds()) == 0 {
		return ""
	}
	return render.WaitText(queue.Worlds[0], queue.NowUnixMs)
}

// viewWorld returns the world with its rank 0, or nil while the job waits for its dependencies.
func (a *allocation) viewWorld(ctx context.Context) (*musterv1.WorldView, error) {
	if a.world == "" {
		err := a.findWorld(ctx)
		if a.world == "" {
			return nil, err
		}
	}
	world, err := viewWithFirstNode(ctx, a.cluster, a.world)
	a.isHeld = world.GetDeferral().GetHold() != nil
	return world, err
}

func viewWithFirstNode(ctx context.Context, cluster *client.Cluster, world string) (*musterv1.WorldView, error) {
	view, err := cluster.View(ctx, &musterv1.ViewRequest{Worlds: []string{world}, IncludeEnded: true, Ranks: []uint32{0}})
	if err != nil {
		return nil, err
	}
	if len(view.Worlds) == 0 {
		return nil, errGone
	}
	return view.Worlds[0], nil
}

// findWorld sets a.world, if the job has its world by now.
func (a *allocation) findWorld(ctx context.Context) error {
	found, err := a.find(ctx)
	a.isHeld = found.GetJob().GetDeferral().GetHold() != nil
	switch {
	case err != nil:
		return err
	case found.Job.GetKind() == musterv1.JobSummary_KIND_WORLD:
		a.world = a.job
		return nil
	case found.Job.GetEndedUnixMs() != 0:
		return fmt.Errorf("job %d has ended: %s", a.id, found.Job.Reason)
	}
	answer, err := a.cluster.Jobs(ctx, &musterv1.JobsRequest{Job: a.job, Generation: a.id})
	for _, replica := range lookup.Replicas(cmp.Or(answer.GetJobs()...)) {
		a.world = replica.World
	}
	return err
}

// firstNode returns the assignment of rank 0, which may be nil.
func firstNode(world *musterv1.WorldView) *musterv1.Assignment {
	return cmp.Or(world.GetProcs()...).GetAssignment()
}

func isEnding(world *musterv1.WorldView) bool {
	switch world.GetCondition().GetStatus() {
	case musterv1.Status_STATUS_STOPPING, musterv1.Status_STATUS_STOPPED, musterv1.Status_STATUS_FAILED, musterv1.Status_STATUS_COMPLETED:
		return true
	}
	return false
}

// whyEnded returns the cluster's reason, with the names that Slurm has for the options in it.
func whyEnded(world *musterv1.WorldView) error {
	why := cmp.Or(world.GetFirstCause().GetText(), world.GetCondition().GetReason())
	if world.GetFirstCause() == nil && world.GetCondition().GetStatus() == musterv1.Status_STATUS_STOPPING {
		why = "it was stopped: " + why // the bare reason of a stop need not be a sentence
	}
	return errors.New(withSlurmOptions(why))
}
