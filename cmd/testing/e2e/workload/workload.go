package workload

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Config describes a cluster that runs.
type Config struct {
	// Seed decides what the users do.
	Seed   uint64
	Record *Record
	// Connect returns a client with an administrator's credential, on a machine with this name. Faults
	// may strike that machine. The caller closes the client.
	Connect func(machine string) *client.Client
	// ConnectAs is Connect with the token of an identity. If it is nil, no world belongs to a team.
	ConnectAs func(machine, token string) *client.Client
	// Hosts are the hosts of the pool at the start.
	Hosts []Host
	// Lease is that of the cluster.
	Lease time.Duration
	// Program is a command that acts the Script in one more argument.
	Program []string
	// Stall is how long a busy machine may hold up a process without a fault; 0 in virtual time.
	Stall time.Duration
	// CollectRuns brings the runs of the record up to date before the checks. It may be nil.
	CollectRuns func()
	// Cuts are the Faults that only keep a host from reporting, and harm none of its programs.
	Cuts []string
	// Keep is the --keep of the agents; 0 unless they were given one.
	Keep time.Duration
	// IsOff reports whether an operator knows that the machine of a host is off for good. It may be
	// nil.
	IsOff func(host string) bool
	// Restores lets users restore states that they have saved.
	Restores bool
	// Uploads gives some worlds an upload. Their programs need Process.ReadFile.
	Uploads bool
	// Images gives some worlds an Image, which the hosts must act.
	Images bool
	// Starts gives some worlds standby, and makes some batch jobs. The hosts must act both.
	Starts bool
}

// Host is what a host offers.
type Host struct {
	Name    string
	Slots   uint32
	Devices []string
	Labels  map[string]string
}

// An actor is some users of one kind. Its methods are called once, in this order.
type actor interface {
	// act makes requests until ctx ends, and returns soon after that. Faults strike meanwhile.
	act(ctx context.Context)
	// settle waits for the progress that must follow the last fault, and reports a violation if ctx
	// ends first. Then it ends what act has left, for which it may take cleanupTime.
	settle(ctx context.Context)
	// check reports the violations in what it has seen. All actors have settled. It ends its
	// goroutines.
	check()
}

// cleanupTime bounds a step of an actor that follows its wait for progress.
const cleanupTime = time.Minute

// actors returns one actor of each kind. Each has a generator of its own, so that its choices do
// not depend on the others.
func actors(cfg *Config) (all []actor, admin *owner) {
	// The checks of later actors use what those before them have seen.
	operations := newOperations(cfg)
	watchers := newWatchers(cfg, operations)
	owners := newOwners(cfg, watchers)
	return []actor{operations, watchers, newMembers(cfg, operations, watchers), owners, newSubmitter(cfg, owners.poolHistory)}, owners.users[0]
}

func (cfg *Config) random(stream uint64) *rand.Rand { return rand.New(rand.NewPCG(cfg.Seed, stream)) }

// Workload is all users of a cluster.
type Workload struct {
	cfg    *Config
	actors []actor
	admin  *owner
	stop   context.CancelFunc
	acting sync.WaitGroup
	// stopReleases is nil without Config.Restores.
	stopReleases func()
}

// Start starts the users. The caller must call Finish.
func Start(cfg Config) *Workload {
	ctx, stop := context.WithCancel(context.Background())
	w := &Workload{cfg: &cfg, stop: stop}
	w.actors, w.admin = actors(&cfg)
	if cfg.Restores {
		w.stopReleases = releaseRestoredJobs(&cfg)
	}
	for _, a := range w.actors {
		w.acting.Go(func() { a.act(ctx) })
	}
	return w
}

// Drain drains a host as the administrator among the users. It is for a fault that needs a restart
// at a certain moment. Both calls must precede Finish.
func (w *Workload) Drain(host string) (reopen func()) {
	w.admin.schedule(host, toDrain)
	return func() { w.admin.schedule(host, toOpen) }
}

// WriteOff lets the owner of a world stop it at the end, in place of waiting for it to run. It is
// for a fault that strikes this world alone. It refuses one that would count the fault as a failure
// of its own, and those of jobs, which need each other.
func (w *Workload) WriteOff(world string) bool {
	h := w.admin.poolHistory
	h.mu.Lock()
	defer h.mu.Unlock()
	j, known := h.jobs[world]
	if j.writtenOff = known && j.set == "" && j.Hang == nil && j.Restart != nil; j.writtenOff {
		h.jobs[world] = j
	}
	return j.writtenOff
}

// Restart restarts all ranks of a world, as Drain drains.
func (w *Workload) Restart(world string) {
	_ = submit(w.admin, change{wish: toRestart, subject: world}, w.admin.admin.Cluster().Restart, &musterv1.RestartRequest{World: world, All: true})
}

// Finish is called when the last fault has ended. It gives the cluster some time to make progress,
// ends all worlds, and adds the violations to the record. That time begins when all waits for the
// runs of replaced agents are over.
func (w *Workload) Finish(within time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), within+w.admin.waitForReplacedAgents())
	defer cancel()
	w.stop()
	w.acting.Wait()
	var settling sync.WaitGroup
	for _, a := range w.actors {
		settling.Go(func() { a.settle(ctx) })
	}
	settling.Wait()
	if w.stopReleases != nil {
		w.stopReleases()
	}
	if w.cfg.CollectRuns != nil {
		w.cfg.CollectRuns()
	}
	for _, a := range w.actors {
		a.check()
	}
}
