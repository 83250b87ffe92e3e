package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"muster/cmd/internal/host/cores"
	"muster/cmd/internal/host/gpu"
	"muster/cmd/internal/host/images"
	"muster/cmd/internal/host/logs"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/pmi"
	"muster/cmd/internal/host/rankenv"
	"muster/cmd/internal/host/scratch"
	"muster/cmd/internal/host/statedir"
	"muster/cmd/internal/host/uploads"
	"muster/cmd/internal/sys/cgroup"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Agent is a host of the pool. It implements client.HostHandler.
type Agent struct {
	cfg       Config
	log       hclog.Logger
	orders    []*musterv1.Order // the orders that the previous agent has stored
	adopted   map[uint64]machine.Program
	done      chan struct{} // closed when all worlds that the host is reserved for have ended
	monitor   monitor
	fitness   fitness
	machine   machine.Machine // that of Config.State
	cleaner   *logs.Cleaner   // nil if the output goes to no logs.Store
	contact   contactLog
	lease     hostLease
	leftovers leftovers
	survivors survivors
	uploads   *uploads.Store
	images    *images.Store
	scratch   *scratch.Store // nil unless it is a host of the pool
	gpus      *gpu.Monitor   // nil without GPUs
	fence     *gpuFence      // nil if the host does not fence its GPUs
	pmi       pmi.Host
	ordered   atomic.Bool // the host has received at least one spawn order

	users      users
	checks     checks
	standbys   standbys
	gloo       glooChoice
	commands   sync.Map                      // the *command of each *client.Command that has started
	prefetches sync.Map                      // the *musterv1.SpawnOrder of each call of Prefetch, by machine.Generation
	member     atomic.Pointer[client.Member] // nil before the join

	groups   *cgroup.Tree // nil if runs get no control groups
	noLimits string       // why groups is nil
	noFence  string       // why a host with GPUs has no fence
	cores    *cores.Pool  // nil unless ranks are pinned to CPUs
	pinned   sync.Map     // the proc.CPUs of each run that this agent has pinned, by spawn order
	usage    atomic.Pointer[musterv1.HostUsage]

	lastOfEarlierBoot uint64 // the highest stored order from before the last reboot; 0 = none
	watermark         statedir.Watermark

	output  *logs.Tracker
	tailing atomic.Bool // the goroutine of startTails runs

	mu          sync.Mutex
	runs        map[uint64]*run                 // by spawn order
	closed      bool                            // the agent is ending, and starts no further ranks
	ended       map[string]*musterv1.WorldEnded // worlds that the host was reserved for
	hasRejoined bool                            // it has joined more than once
	logError    error                           // why the log of some rank is incomplete
	owesExits   bool                            // the next agent must report how programs ended
	running     sync.WaitGroup
	starting    sync.WaitGroup // starts that may have a keeper, but are not in runs yet
}

// New returns an agent that has taken over the programs of the agent before it. Run runs it.
func New(cfg Config) (*Agent, error) {
	a := &Agent{
		cfg:     cfg,
		log:     cfg.Logger,
		adopted: map[uint64]machine.Program{},
		done:    make(chan struct{}),
		runs:    map[uint64]*run{},
		users: users{
			state:    cfg.State,
			fallback: cfg.User,
			ownOnly:  cfg.OwnUser,
			guards:   cfg.GuardsAccount,
			homes:    cfg.Homes,
			latest:   machine.Accounts{LookUp: machine.LocalAccount},
		},
		contact: contactLog{log: cfg.Logger},
		ended:   map[string]*musterv1.WorldEnded{},
		monitor: monitor{worlds: map[machine.Generation]*hang{}},
		checks:  checks{byWorld: map[machine.Generation]*checked{}},
	}
	a.machine = cfg.State.Machine()
	cfg.Ports.UseMachine(a.machine)
	orders, err := cfg.State.Orders()
	if err != nil {
		return nil, err
	}
	if err := a.openGPUs(len(orders) > 0); err != nil {
		return nil, err
	}
	for _, order := range orders {
		program, err := a.machine.Adopt(cfg.State.RankDir(order.GetId()), rankenv.Mark(order.GetId(), cfg.State.Key()))
		if err == nil {
			a.adopted[order.GetId()] = program
		}
	}
	a.orders = orders
	a.openLease()
	a.beginGrace()
	a.lastOfEarlierBoot = cfg.State.LastOfEarlierBoot(orders)
	for _, order := range orders {
		if store, ok := cfg.Output.(logs.Store); ok && order.GetId() <= a.lastOfEarlierBoot {
			store.DropUnwritten(order.GetSpawn()) // a power cut may have left zeros at the end of the log
		}
	}
	a.watermark = cfg.State.ReadWatermark()
	if a.watermark.IsDamaged() {
		a.log.Warn("the watermark file is damaged, so starts that were ordered before this agent joins count as lost; "+
			"the next start replaces the file; check the disk", "dir", cfg.State.Path())
	}
	a.output = logs.NewTracker(cfg.Output, func(order uint64) bool { return a.run(order) != nil })
	a.cleaner = logs.NewCleaner(a.output, cfg.State.Path(), cfg.Logger)
	a.uploads = uploads.New(uploads.Config{
		State:  cfg.State,
		Dir:    cfg.UploadDir,
		Output: cfg.Output,
		Client: cfg.Client,
		Logger: cfg.Logger,
		CutOff: func() bool { return a.contact.waitsFor() != "" },
	})
	if cfg.isInPool() && !cfg.NoScratch {
		a.scratch = scratch.New(cfg.State, cfg.Logger)
	}
	a.openGroups()
	if err := a.openFence(); err != nil {
		return nil, err
	}
	a.openImages()
	return a, nil
}

// Signal passes a signal on to all programs.
func (a *Agent) Signal(s syscall.Signal) {
	for _, one := range a.all() {
		one.kind().signal(one, s)
	}
}

// CheckHandover returns an error if an agent that replaces this one would lose its programs.
func (a *Agent) CheckHandover() error {
	if len(a.all()) > 0 && a.cfg.State.WasEmptied() {
		return errors.New("its state directory was emptied, so the next agent would stop its programs; try again when they have ended")
	}
	return a.checkGPUNumbers()
}

// Status returns the Summary, followed by whatever the agent is waiting for.
func (a *Agent) Status() string {
	if waits := cmp.Or(a.contact.waitsFor(), a.leftovers.waitsFor()); waits != "" {
		return a.Summary() + "; waiting for " + waits
	}
	return a.Summary()
}

// ErrFailed is what Run returns when a world that the host is reserved for has failed.
var ErrFailed = errors.New("a world has failed")

// ErrSurplus is what Run returns when the world has its hosts already.
var ErrSurplus = errors.New("the world has all its hosts")

// Run joins the cluster and serves its orders. When ctx ends, it asks the programs to end and
// leaves. When hurry is closed, it kills them.
//
// A reserved host without Config.Stay also leaves when its worlds have ended. The error then wraps
// ErrFailed if one of them has failed.
func (a *Agent) Run(ctx context.Context, hurry <-chan struct{}) error {
	defer a.closeGroups()
	defer a.gpus.Close()
	defer a.cfg.State.AwaitRemovals()
	releaseScratch := a.scratch.Hold() // protects the TMPDIRs of worlds against cleaners of /tmp
	// An outage must pause nothing before the join, nor during the grace of the programs.
	outagesCtx, stopOutages := context.WithCancel(context.WithoutCancel(ctx))
	defer stopOutages()
	go a.followOutages(outagesCtx)
	m, err := a.join(ctx, hurry)
	if m == nil {
		return err
	}
	defer releaseScratch()
	defer a.close(hurry)
	a.member.Store(m)
	if a.cfg.OnJoin != nil {
		a.cfg.OnJoin(m)
	}
	loopsCtx, stopLoops := context.WithCancel(ctx)
	defer stopLoops()
	a.startLoops(loopsCtx, m)
	serversCtx, stopServers := context.WithCancel(context.WithoutCancel(ctx)) // ranks call these servers during their grace period
	defer stopServers()
	a.running.Go(func() { a.serveGuard(serversCtx) })
	a.running.Go(func() { a.serveNodes(serversCtx) })
	surplus := make(chan struct{})
	a.running.Go(func() { a.awaitSurplus(loopsCtx, m, surplus) })
	everySecond := time.NewTicker(time.Second)
	defer everySecond.Stop()
	orphaned := false
	hurried := hurry
	for {
		select {
		case <-m.Done():
			err := a.lost(m.Err())
			ranks := len(a.all())
			if err != nil && ranks > 0 { // the error is printed only after their grace
				a.log.Error("the membership of this host has ended: stopping all programs", "ranks", ranks, "reason", err)
			}
			return err
		case <-ctx.Done():
			a.leave(hurry, m)
			return nil
		case <-a.done:
			stopLoops()
			a.leave(hurry, m)
			return a.outcome()
		case <-surplus:
			stopLoops()
			a.leave(hurry, m)
			return ErrSurplus
		case <-hurried:
			hurried = nil // a closed channel would be selected again
			for _, one := range a.all() {
				one.program.Kill()
			}
		case <-everySecond.C:
			a.startTails(loopsCtx, m) // sends the ranks' new output to the cluster
			sinceLeaseEnd := time.Since(m.Lease())
			a.contact.update(sinceLeaseEnd > 0, m.Refused())
			limit := a.orphanTimeout(m)
			wasOrphaned := orphaned
			orphaned = limit >= 0 && sinceLeaseEnd >= limit
			if orphaned && !wasOrphaned {
				a.stopOrphans(sinceLeaseEnd)
			}
		}
	}
}

// startLoops starts the background work of a host that has joined. It stops when ctx ends.
func (a *Agent) startLoops(ctx context.Context, m *client.Member) {
	a.running.Go(func() { a.endLeftovers(ctx) })
	a.running.Go(func() { a.followLeaseFacts(ctx) })
	a.running.Go(func() { a.followAddress(ctx, m) })
	a.running.Go(func() { a.followProgress(ctx) })
	a.running.Go(func() { a.followUsage(ctx) })
	a.running.Go(func() { a.followFence(ctx) })
	a.running.Go(func() { a.prepare(ctx) })
	a.running.Go(func() { a.followFitness(ctx, m) })
	a.running.Go(func() { a.checkWhileIdle(ctx) })
	a.running.Go(func() { a.gpus.Run(ctx, m) })
	a.running.Go(func() { a.cleaner.Run(ctx, m) })
	a.running.Go(func() { a.uploads.Clean(ctx, a.output.Fates(m)) })
	a.running.Go(func() { a.followImages(ctx, m) })
	a.running.Go(func() { a.scratch.Clean(ctx, a.output.Fates(m), a.runsWorld) })
}

// stopOrphans asks all programs to end, because the host has reached no leader for too long.
func (a *Agent) stopOrphans(sinceLease time.Duration) {
	a.log.Error("no leader was reached for too long: stopping all programs (orphan policy stop)",
		"since_lease", sinceLease)
	for _, one := range a.all() {
		one.program.Stop(cmp.Or(a.cfg.Grace, one.grace), "its host reached no leader for too long (orphan policy stop)")
	}
}

func (a *Agent) runsWorld(generation uint64) bool {
	return slices.ContainsFunc(a.all(), func(one *run) bool { return one.of.Number == generation })
}

// lost explains the error with which the cluster has ended the membership of this host.
func (a *Agent) lost(err error) error {
	var ended *client.Ended
	switch {
	case err == nil:
		return nil
	case errors.As(err, &ended) && ended.Kind == musterv1.Verdict_KIND_SUPERSEDED:
		return fmt.Errorf("another agent is host %s now, so this one has stopped its ranks; "+
			"if its --state-dir is a copy from another machine, give it a new one", a.cfg.Name)
	case errors.As(err, &ended):
		// The verdict does not show that a credential was revoked, but the refusal of a call does.
		ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
		defer cancel()
		if _, err := a.cfg.Client.Cluster().WhoAmI(ctx, &musterv1.WhoAmIRequest{}); client.Denied(err) {
			return err
		}
		return errors.New("the cluster no longer knows this host, so it has stopped its ranks: start it again")
	}
	return err
}

// orphanTimeout returns how long programs continue after the end of the lease; negative means
// forever.
func (a *Agent) orphanTimeout(m *client.Member) time.Duration {
	if a.cfg.OrphanTimeout != 0 {
		return a.cfg.OrphanTimeout
	}
	if orphan := m.OrphanTimeout(); orphan > 0 {
		return max(0, orphan-time.Duration(m.Timeouts().GetLeaseNs()))
	}
	return -1
}

// WorldEnded cleans up after a world. Its programs have ended, or were asked to.
func (a *Agent) WorldEnded(e *musterv1.WorldEnded) {
	a.log.Info("the world has ended", "world", e.GetWorld(), "generation", e.GetGeneration(), "status", e.GetStatus())
	of := machine.Generation{World: e.GetWorld(), Number: e.GetGeneration()}
	a.standbys.dismiss(func(s *standby) bool { return s.run.of == of })
	a.running.Go(func() {
		a.awaitRuns(of)
		a.cfg.Ports.Release(of)
		a.images.End(func(r images.Record) bool { return r.World == of })
		a.pmi.WorldEnded(of)
		a.cfg.Output.Close(e.GetWorld())
		a.checks.forget(of)
		a.mu.Lock()
		defer a.mu.Unlock()
		haveAllEnded := func() bool { return len(a.ended) == len(a.cfg.Offer.GetWorlds()) }
		if a.cfg.isInPool() || haveAllEnded() {
			return
		}
		a.ended[e.GetWorld()] = e
		if haveAllEnded() && !a.cfg.Stay {
			close(a.done)
		}
	})
}

// awaitRuns waits for the runs that a world has now.
func (a *Agent) awaitRuns(of machine.Generation) {
	for _, one := range a.all() {
		if one.of == of {
			<-one.done
		}
	}
}

// outcome returns how the worlds ended that the host was reserved for.
func (a *Agent) outcome() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	failed := []error{a.logError}
	for _, w := range a.cfg.Offer.GetWorlds() {
		switch e := a.ended[w.GetWorld()]; {
		case e.GetBeforeJoin() && !a.hasRejoined:
			failed = append(failed, fmt.Errorf("world %s has ended: create it again, or wait for that with --stay", w.GetWorld()))
		case e.GetStatus() == musterv1.Status_STATUS_UNSPECIFIED:
			failed = append(failed, fmt.Errorf("world %s is gone: a restored state or a new cluster does not have it", w.GetWorld()))
		case e.GetStatus() == musterv1.Status_STATUS_FAILED:
			failed = append(failed, fmt.Errorf("world %s: %w; see 'muster explain %s'", w.GetWorld(), ErrFailed, w.GetWorld()))
		}
	}
	return errors.Join(failed...)
}

// Summary describes the agent in a few words. It blocks while the agent hangs.
func (a *Agent) Summary() string { return fmt.Sprintf("ranks: %d", len(a.all())) }
