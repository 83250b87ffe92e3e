package failover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"syscall"
	"time"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/netns"
	musterv1 "muster/proto/muster/v1"
)

// Modes are the ways to replace a leader: SIGKILL, two seconds of SIGSTOP, two seconds without a
// network, a planned transfer, a restart of all servers in turn, and a new server in its place.
var Modes = []string{"kill", "pause", "partition", "transfer", "rolling", "replace"}

const (
	// outage is how long a leader is paused or disconnected.
	outage = 2 * time.Second
	// slowSync is an fsync so slow that the disk explains the pause.
	slowSync = 50 * time.Millisecond
	// In every victimInterval-th trial a member, the victim, dies together with the leader.
	victimInterval = 4
	startLimit     = 2 * time.Minute
	trialLimit     = 45 * time.Second
)

// Config selects a measurement.
type Config struct {
	Insecure bool      // measure an open cluster
	Muster   string    // the binary
	Mode     string    // one of Modes
	Trials   int       // "rolling" replaces three leaders in each
	Progress io.Writer // receives a line per leader change
}

// Result is what was measured.
type Result struct {
	Mode         string `json:"mode"`
	Changes      int    `json:"changes"`
	load.Summary        // from the last acknowledged write before a change to the first one after it
	// SlowDisk is the number of pauses with an fsync above 50 ms; WithoutSlowDisk describes the
	// others.
	SlowDisk        int          `json:"slow_disk"`
	WithoutSlowDisk load.Summary `json:"without_slow_disk"`

	Writes        int `json:"writes"`
	Failed        int `json:"failed"`
	Lost          int `json:"lost"`    // writes and orders
	Doubled       int `json:"doubled"` // likewise
	FalseExpiries int `json:"false_expiries"`
	Undeliverable int `json:"undeliverable"` // orders and messages

	// LateExpiry is the longest time by which a dead member outlived its lease, beyond the delay that
	// the leader change explains. Uncharged is the longest time that the cluster's clock lost in a
	// change, and so charged to no lease. Both are in milliseconds.
	LateExpiry float64 `json:"late_expiry_ms"`
	Uncharged  float64 `json:"uncharged_ms"`
}

// Err returns an error if something happened that must not.
func (r Result) Err() error {
	if r.Failed+r.Lost+r.Doubled+r.FalseExpiries+r.Undeliverable == 0 {
		return nil
	}
	return fmt.Errorf("%d writes failed; %d writes or orders were lost, and %d executed twice; %d healthy members expired; "+
		"%d orders or messages were undeliverable", r.Failed, r.Lost, r.Doubled, r.FalseExpiries, r.Undeliverable)
}

// trials is a measurement in progress.
type trials struct {
	*cluster.Cluster
	*workload
	cfg    Config
	result Result
	pauses []load.Span
}

// Servers is the number of machines that Run needs.
const Servers = cluster.Size

// Enter runs cmd in a new virtual network, with one network namespace for each machine.
func Enter(ctx context.Context, machines int, cmd *exec.Cmd) error {
	return netns.Enter(ctx, machines, cmd)
}

// InNetwork reports whether Enter has started this process.
func InNetwork() bool { return netns.Current() != nil }

// Run starts a cluster and runs the trials. For the mode "partition", call it under Enter.
func Run(ctx context.Context, cfg Config) (Result, error) {
	t := &trials{cfg: cfg, result: Result{Mode: cfg.Mode}}
	limit := startLimit + time.Duration(cfg.Trials)*trialLimit
	err := cluster.Run(ctx, cfg.Muster, limit, func(ctx context.Context, c *cluster.Cluster) (err error) {
		c.Insecure = cfg.Insecure
		t.Cluster = c
		if cfg.Mode == "partition" {
			c.Network = netns.Current()
			if c.Network == nil {
				return errors.New("the mode partition must run in a network of its own: see Enter")
			}
		}
		if err := c.Start(ctx); err != nil {
			return err
		}
		t.workload, err = startWorkload(ctx, c.Root(), c.Dir, cfg.Progress)
		if err != nil {
			return err
		}
		for i := range cfg.Trials {
			if err := t.trial(ctx, i); err != nil {
				return errors.Join(fmt.Errorf("trial %d: %w", i+1, err), t.stop(ctx, &t.result))
			}
		}
		return errors.Join(t.stop(ctx, &t.result), c.Stop(ctx))
	})
	t.summarize()
	return t.result, err
}

// trial replaces the leader once, or each server in turn.
func (t *trials) trial(ctx context.Context, number int) error {
	leader, err := t.Leader(ctx)
	if err != nil {
		return err
	}
	servers := []*cluster.Server{leader}
	if t.cfg.Mode == "rolling" {
		servers = t.Servers
	}
	for i, s := range servers {
		var v *victim
		if t.cfg.Mode != "replace" && number%victimInterval == 0 && i == 0 {
			v, err = t.joinVictim(ctx, uint32(number))
			if err != nil {
				return err
			}
		}
		pause, err := t.change(ctx, s, v)
		if err != nil {
			return err
		}
		t.pauses = append(t.pauses, pause)
		fmt.Fprintf(t.cfg.Progress, "%s %d/%d: %s, %.1f ms\n",
			t.cfg.Mode, number+1, t.cfg.Trials, s.Name, load.Milliseconds(pause.Duration()))
		if v != nil {
			late, uncharged, err := v.await(ctx, pause.Duration())
			if err != nil {
				return err
			}
			t.result.LateExpiry = max(t.result.LateExpiry, load.Milliseconds(late))
			t.result.Uncharged = max(t.result.Uncharged, load.Milliseconds(uncharged))
		}
	}
	return nil
}

// change replaces a server as leader while orders are in flight, and returns the pause in the
// client's writes. The victim, if any, dies at the same time.
func (t *trials) change(ctx context.Context, s *cluster.Server, v *victim) (pause load.Span, err error) {
	if err := t.writes.Flow(ctx, time.Now()); err != nil { // wait until writes succeed
		return pause, err
	}
	background := make(chan error, 2)
	go func() { background <- t.restartRanks(ctx) }()
	go func() { background <- v.die() }()
	start := time.Now()
	if err := t.replace(ctx, s); err != nil {
		return pause, err
	}
	if err := t.writes.Flow(ctx, time.Now()); err != nil { // wait until they succeed again
		return pause, err
	}
	pause = t.writes.LongestGap(start)
	err = errors.Join(<-background, <-background)
	if s.Process.Ended() && slices.Contains(t.Servers, s) {
		err = errors.Join(err, t.StartServer(s))
	}
	return pause, errors.Join(err, t.AwaitHealthy(ctx))
}

// replace takes the leadership from s in the way that Config.Mode selects.
func (t *trials) replace(ctx context.Context, s *cluster.Server) error {
	switch t.cfg.Mode {
	case "kill":
		return s.Process.Kill()
	case "pause":
		if err := s.Process.Signal(syscall.SIGSTOP); err != nil {
			return err
		}
		return errors.Join(load.Sleep(ctx, outage), s.Process.Signal(syscall.SIGCONT))
	case "partition":
		machine := slices.Index(t.Servers, s) + 1
		if err := t.Network.Connect(machine, false); err != nil {
			return err
		}
		return errors.Join(load.Sleep(ctx, outage), t.Network.Connect(machine, true))
	case "transfer":
		_, err := t.Client.Cluster().TransferLeader(ctx, &musterv1.TransferLeaderRequest{})
		return err
	case "replace":
		return t.Replace(ctx, s)
	case "rolling":
		return s.Process.Terminate(ctx)
	}
	return fmt.Errorf("unknown mode %q", t.cfg.Mode)
}

func (t *trials) summarize() {
	var all, clean []time.Duration
	for _, pause := range t.pauses {
		all = append(all, pause.Duration())
		explainsPause := func(sync load.Span) bool {
			overlaps := sync.End.After(pause.Start) && sync.Start.Before(pause.End)
			return overlaps && sync.Duration() > slowSync
		}
		if slices.ContainsFunc(t.syncs.Spans(), explainsPause) {
			t.result.SlowDisk++
		} else {
			clean = append(clean, pause.Duration())
		}
	}
	t.result.Changes = len(all)
	t.result.Summary = load.Summarize(all)
	t.result.WithoutSlowDisk = load.Summarize(clean)
}
