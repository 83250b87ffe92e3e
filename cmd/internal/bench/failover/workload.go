package failover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/local"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

const (
	membersWorld, hostedWorld, victimsWorld = "members", "hosted", "victims"
	members, hosts, ranksPerHost            = 24, 2, 4
	// labelsPerWorld is the number of labels that a world may have.
	labelsPerWorld = 64
)

// workload is what goes on during the trials: a client that writes, members, and hosts with ranks.
type workload struct {
	writes, syncs load.Repeater // syncs times fsync on the servers' disk, to detect a slow disk

	progress io.Writer
	access   client.Config
	clients  []*client.Client
	cluster  *client.Cluster
	cancel   context.CancelFunc
	running  sync.WaitGroup
	observer

	mu      sync.Mutex
	counts  Result         // Failed, Lost and Doubled
	spawned map[uint64]int // how often hosts have executed each start order
}

func startWorkload(ctx context.Context, access client.Config, dir string, progress io.Writer) (*workload, error) {
	w := &workload{progress: progress, access: access, spawned: map[uint64]int{}}
	w.started = time.Now()
	w.writes.Pause, w.syncs.Pause = 2*time.Millisecond, 100*time.Millisecond
	ctx, w.cancel = context.WithCancel(ctx)
	c, err := w.connect()
	if err != nil {
		return w, err
	}
	w.cluster = c.Cluster()
	if err := w.createWorlds(ctx); err != nil {
		return w, err
	}
	if err := w.join(ctx); err != nil {
		return w, err
	}
	file, err := os.Create(filepath.Join(dir, "fsync"))
	if err != nil {
		return w, err
	}
	w.running.Go(func() { w.watch(ctx, w.cluster) })
	w.running.Go(func() {
		l := &labelWriter{workload: w}
		w.writes.Run(ctx, l.write)
		if len(l.written) > 0 {
			l.check(l.name(), l.written)
		}
	})
	w.running.Go(func() {
		defer file.Close()
		w.syncs.Run(ctx, func(context.Context, int) bool {
			_, err := file.WriteAt(make([]byte, 4<<10), 0)
			return errors.Join(err, file.Sync()) == nil
		})
	})
	return w, nil
}

func (w *workload) createWorlds(ctx context.Context) error {
	shapes := map[string]*musterv1.Shape{
		membersWorld: {Open: true},
		victimsWorld: {Open: true},
		hostedWorld:  {Dims: []uint32{hosts * ranksPerHost}},
	}
	for world, shape := range shapes {
		spec := &musterv1.WorldSpec{
			World: world, Shape: shape, OnFailure: musterv1.FailurePolicy_FAILURE_POLICY_KEEP,
			Timeouts: &musterv1.Timeouts{EvictionNs: -1}, // never
		}
		if world == hostedWorld {
			spec.Exec = &musterv1.Exec{Program: "nothing"}
			spec.ProcsPerHost = ranksPerHost
		}
		if _, err := w.cluster.UpsertWorld(ctx, &musterv1.UpsertWorldRequest{Spec: spec}); err != nil {
			return err
		}
	}
	return nil
}

// connect returns a client that stop closes.
func (w *workload) connect() (*client.Client, error) {
	c, err := client.New(w.access)
	if err == nil {
		w.clients = append(w.clients, c)
	}
	return c, err
}

func (w *workload) join(ctx context.Context) error {
	var configs []client.MemberConfig
	for i := range hosts {
		name := fmt.Sprintf("host-%d", i)
		configs = append(configs, client.MemberConfig{
			Key: name, Machine: name, Address: "tcp:127.0.0.1:1", Host: host{w},
			Offer: &musterv1.HostSpec{Slots: ranksPerHost, Worlds: []*musterv1.ReservedWorld{{World: hostedWorld}}},
		})
	}
	for i := range members {
		configs = append(configs, client.MemberConfig{
			World: membersWorld, Rank: uint32(i), Key: fmt.Sprintf("member-%d", i), Machine: "bench",
		})
	}
	group, ctx := errgroup.WithContext(ctx)
	for i, cfg := range configs {
		if i <= hosts || i%(members/hosts) == 0 { // each host gets a client; members share a few
			if _, err := w.connect(); err != nil {
				return err
			}
		}
		c := w.clients[len(w.clients)-1]
		group.Go(func() error {
			_, err := c.Join(ctx, cfg)
			return err
		})
	}
	return group.Wait()
}

// restartRanks orders the hosts to start all their ranks again.
func (w *workload) restartRanks(ctx context.Context) error {
	_, err := w.cluster.Restart(ctx, &musterv1.RestartRequest{World: hostedWorld, All: true})
	return err
}

// stop waits until all ordered ranks run, ends everything, and adds what happened to the result.
func (w *workload) stop(ctx context.Context, r *Result) error {
	missing, err := w.missingRanks(ctx)
	start := time.Now()
	for missing > 0 && err == nil && time.Since(start) < local.Patience {
		time.Sleep(50 * time.Millisecond)
		missing, err = w.missingRanks(ctx)
	}
	w.cancel()
	w.running.Wait()
	for _, c := range w.clients {
		err = errors.Join(err, c.Close())
	}
	r.Writes = len(w.writes.Spans())
	r.Failed = w.counts.Failed
	r.Lost = w.counts.Lost + missing
	r.Doubled = w.counts.Doubled
	for _, times := range w.spawned {
		r.Doubled += times - 1
	}
	r.FalseExpiries, r.Undeliverable = w.falseExpiries, w.undeliverable
	return errors.Join(err, w.observer.err)
}

// missingRanks counts the ranks whose latest start order has not been executed and confirmed.
func (w *workload) missingRanks(ctx context.Context) (int, error) {
	view, err := w.cluster.ViewAll(ctx, &musterv1.ViewRequest{Worlds: []string{hostedWorld}})
	if err != nil || len(view.GetWorlds()) != 1 {
		return 0, errors.Join(errors.New("the hosted world cannot be read"), err)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	missing := hosts * ranksPerHost
	for _, p := range view.Worlds[0].GetProcs() {
		a := p.GetAssignment()
		runsAsOrdered := a.GetState() == musterv1.Assignment_STATE_STARTED && w.spawned[a.GetOrder()] > 0
		if p.GetProc().GetRole() == musterv1.Role_ROLE_WORKER && runsAsOrdered {
			missing--
		}
	}
	return missing, nil
}

// host pretends to run programs. They run until they are asked to end.
type host struct{ w *workload }

func (h host) Accept(r *client.Rank) error {
	r.Order.MasterPort = max(r.Order.MasterPort, 1) // a real host replaces 0 with a free port
	return nil
}

func (h host) Resume(*client.Rank) bool { return false }
func (h host) Forget(*client.Rank)      {}

func (h host) Spawn(r *client.Rank) {
	h.w.mu.Lock()
	h.w.spawned[r.Number]++
	h.w.mu.Unlock()
	r.Started()
}

func (h host) StopRank(r *client.Rank, _ time.Duration, _ string) { r.Exited(&musterv1.Exit{}) }

func (h host) SignalRank(*client.Rank, syscall.Signal) {}

func (h host) WorldEnded(*musterv1.WorldEnded) {}

// labelWriter adds labels to worlds. Each write requires the revision that the previous one
// left, so a write that is applied twice fails. When a world is full, check counts its lost labels.
type labelWriter struct {
	*workload
	world    int
	written  []string // keys of the current world
	revision uint64
}

func (l *labelWriter) name() string { return fmt.Sprintf("writes-%d", l.world) }

func (l *labelWriter) write(ctx context.Context, _ int) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), local.Patience)
	defer cancel()
	spec := &musterv1.WorldSpec{World: l.name(), Shape: &musterv1.Shape{Dims: []uint32{1}}, ProcsPerHost: 1}
	label := &musterv1.Label{Key: fmt.Sprint("w", len(l.written)), Value: "written"}
	resp, err := l.cluster.UpsertWorld(ctx, &musterv1.UpsertWorldRequest{
		Spec: spec, Labels: []*musterv1.Label{label}, LabelRevision: l.revision,
	})
	if err == nil {
		l.written = append(l.written, label.Key)
		l.revision = resp.GetLabelRevision()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	wasRefused := err != nil && client.RefusalOf(err) != nil && !client.OutcomeUnknown(err)
	changedNothing := err == nil && !resp.GetChanged()
	switch {
	case wasRefused || changedNothing:
		l.counts.Doubled++ // there is no other writer, so an earlier copy was applied
	case err != nil:
		l.counts.Failed++
	}
	if err != nil {
		fmt.Fprintln(l.progress, "error:", err)
	}
	if err != nil || len(l.written) == labelsPerWorld {
		written := l.written
		l.running.Go(func() { l.check(spec.World, written) })
		l.world++
		l.written, l.revision = nil, 0
	}
	return err == nil
}

// check counts the labels that a world has lost, and deletes the world.
func (l *labelWriter) check(world string, written []string) {
	ctx, cancel := context.WithTimeout(context.Background(), local.Patience)
	defer cancel()
	view, err := l.cluster.View(ctx, &musterv1.ViewRequest{Worlds: []string{world}})
	found := map[string]bool{}
	for _, w := range view.GetWorlds() {
		for _, label := range w.GetLabels() {
			found[label.GetKey()] = true
		}
	}
	if err == nil {
		_, err = l.cluster.Stop(ctx, &musterv1.StopRequest{Worlds: []string{world}, Reason: "its labels were checked"})
	}
	if err == nil {
		_, err = l.cluster.DeleteWorld(ctx, &musterv1.DeleteWorldRequest{World: world})
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.counts.Failed++
		fmt.Fprintln(l.progress, "error:", err)
		return
	}
	for _, key := range written {
		if !found[key] {
			l.counts.Lost++
		}
	}
}
