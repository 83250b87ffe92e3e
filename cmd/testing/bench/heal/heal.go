package heal

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"syscall"
	"time"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/local"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

const (
	hosts, perHost = 2, 4 // of the job with 8 ranks

	// leastGrace is the shortest time that a world may give its ranks to end.
	leastGrace = 100 * time.Millisecond
	hangAfter  = 2 * time.Second
	// healing is about how long a job needs to heal. A leader is killed at some time in it.
	healing = 150 * time.Millisecond
	// healingThousand is the same for a job with 1,000 ranks.
	healingThousand = 3 * time.Second
)

// Result is a measurement. Its times are from the failure until all ranks run again, unless the
// function that returned it says otherwise.
type Result struct {
	Rounds int `json:"rounds"`
	// Hung is the number of rounds that missed the Deadline. The summary is of the others.
	Hung int `json:"hung"`
	load.Summary
	// Load is the number of processes that wanted a processor in the minute before.
	Load string `json:"load"`
}

// Measure calls a function repeatedly, and summarizes the times that it returns.
func Measure(rounds int, one func() (time.Duration, error)) (Result, error) {
	text, _ := os.ReadFile("/proc/loadavg") // it is only for readers
	busy, _, _ := strings.Cut(string(text), " ")
	var took []time.Duration
	for round := range rounds {
		t, err := one()
		if errors.Is(err, errHung) {
			continue
		}
		if err != nil {
			return Result{}, fmt.Errorf("round %d: %w", round+1, err)
		}
		took = append(took, t)
	}
	return Result{Rounds: rounds, Hung: rounds - len(took), Summary: load.Summarize(took), Load: busy}, nil
}

// Rank kills a program of a job with 8 ranks.
func Rank(ctx context.Context, muster string, rounds int) (r Result, err error) {
	return r, onCluster(ctx, muster, hosts, 0, perHost, restarted(sleeper), func(ctx context.Context, j *job) (err error) {
		r, err = Measure(rounds, func() (time.Duration, error) { return j.heal(ctx, 1, j.killOne) })
		return err
	})
}

// Thousand kills a program of a job with 1,000 ranks on 10 hosts.
func Thousand(ctx context.Context, muster string, rounds int) (r Result, err error) {
	return r, onCluster(ctx, muster, 10, 0, 100, restarted(sleeper), func(ctx context.Context, j *job) (err error) {
		r, err = Measure(rounds, func() (time.Duration, error) { return j.heal(ctx, 1, j.killOne) })
		return err
	})
}

// Host kills a host with its ranks. Another one is spare. The times are without the lease.
func Host(ctx context.Context, muster string, rounds int) (r Result, err error) {
	return r, onCluster(ctx, muster, hosts, 1, perHost, restarted(sleeper), func(ctx context.Context, j *job) (err error) {
		r, err = Measure(rounds, func() (time.Duration, error) { return j.replaceHost(ctx, func() error { return nil }) })
		return err
	})
}

// replaceHost kills a host, and calls meanwhile. When the ranks run elsewhere, the host returns.
// The time is from the end of its lease.
func (j *job) replaceHost(ctx context.Context, meanwhile func() error) (time.Duration, error) {
	name, keepers := j.busyHost()
	lease, err := j.leaseLeft(ctx, name)
	if err != nil {
		return 0, err
	}
	took, err := j.heal(ctx, 0, func() error { return errors.Join(j.killHost(name, keepers), meanwhile()) })
	if err != nil {
		return 0, err
	}
	return took - lease, errors.Join(j.startAgent(name), j.awaitHosts(ctx))
}

// Leader kills a program, or in each fourth round a host, and the leader while the job heals. The
// times are without the lease of a lost host.
func Leader(ctx context.Context, muster string, rounds int) (r Result, err error) {
	return r, onCluster(ctx, muster, hosts, 1, perHost, restarted(sleeper), func(ctx context.Context, j *job) (err error) {
		round := 0
		r, err = Measure(rounds, func() (took time.Duration, err error) {
			return j.withoutLeader(ctx, func(killLeader func(after time.Duration) error) (time.Duration, error) {
				if round++; round%4 == 0 {
					return j.replaceHost(ctx, func() error { return killLeader(cluster.Lease - healing/2) })
				}
				return j.heal(ctx, 1, func() error { return errors.Join(j.killOne(), killLeader(0)) })
			})
		})
		return err
	})
}

// LeaderOfHang stops a program with SIGSTOP, and kills the leader about when the cluster finds that
// the rank hangs, and restarts the job. The times are without the time that a rank may make no
// progress.
func LeaderOfHang(ctx context.Context, muster string, rounds int) (r Result, err error) {
	spec := restarted(stepper)
	spec.Hang = &musterv1.HangPolicy{AfterNs: int64(hangAfter), Restart: true}
	return r, onCluster(ctx, muster, hosts, 0, perHost, spec, func(ctx context.Context, j *job) (err error) {
		r, err = Measure(rounds, func() (time.Duration, error) {
			return j.withoutLeader(ctx, func(killLeader func(after time.Duration) error) (time.Duration, error) {
				if err := load.Sleep(ctx, time.Second); err != nil { // all make steps
					return 0, err
				}
				took, err := j.heal(ctx, anyRestarts, func() error { return errors.Join(j.stopOne(), killLeader(hangAfter+rand.N(time.Second))) })
				return took - hangAfter, err
			})
		})
		return err
	})
}

// LeaderOfThousand kills a program of a job with 1,000 ranks on 10 hosts, and the leader while the
// job heals.
func LeaderOfThousand(ctx context.Context, muster string, rounds int) (r Result, err error) {
	return r, onCluster(ctx, muster, 10, 0, 100, restarted(sleeper), func(ctx context.Context, j *job) (err error) {
		r, err = Measure(rounds, func() (time.Duration, error) {
			return j.withoutLeader(ctx, func(killLeader func(after time.Duration) error) (time.Duration, error) {
				return j.heal(ctx, 1, func() error { return errors.Join(j.killOne(), killLeader(rand.N(healingThousand))) })
			})
		})
		return err
	})
}

// withoutLeader calls heals with a function that kills the leader some time later. Afterwards it
// starts that server again.
func (j *job) withoutLeader(ctx context.Context, heals func(killLeader func(after time.Duration) error) (time.Duration, error)) (time.Duration, error) {
	leader, err := j.Leader(ctx)
	if err != nil {
		return 0, err
	}
	took, err := heals(func(after time.Duration) error {
		return errors.Join(load.Sleep(ctx, after+rand.N(healing)), leader.Process.Kill())
	})
	if err != nil {
		return 0, err
	}
	return took, errors.Join(j.StartServer(leader), j.AwaitHealthy(ctx))
}

// Stopped stops a program with SIGSTOP. The times are from then until an event names its rank,
// without the time that a rank may make no progress.
func Stopped(ctx context.Context, muster string, rounds int) (r Result, err error) {
	spec := restarted(stepper)
	spec.Hang = &musterv1.HangPolicy{AfterNs: int64(hangAfter)}
	return r, onCluster(ctx, muster, hosts, 0, perHost, spec, func(ctx context.Context, j *job) (err error) {
		named := make(chan namedRank, 100)
		watching, stop := context.WithCancel(ctx)
		defer stop()
		go func() { // it ends with watching; without it the benchmark waits until its limit
			_ = j.Client.Cluster().Watch(watching, &musterv1.WatchRequest{Kinds: []musterv1.Event_Kind{musterv1.Event_KIND_STALLED}}, func(r *musterv1.WatchResponse) error {
				for _, e := range r.GetEvents() {
					for rank := range id.Ranks(e.GetRanks()) {
						named <- namedRank{int(rank), time.Now()}
					}
				}
				return nil
			})
		}()
		r, err = Measure(rounds, func() (time.Duration, error) { return j.hang(ctx, named) })
		return err
	})
}

// namedRank is a rank that an event has named, because it makes no progress or does so again.
type namedRank struct {
	rank int
	at   time.Time
}

// hang stops a program until an event has named its rank.
func (j *job) hang(ctx context.Context, named <-chan namedRank) (time.Duration, error) {
	if err := load.Sleep(ctx, time.Second+rand.N(time.Second)); err != nil { // all make steps
		return 0, err
	}
	rank := rand.IntN(len(j.running))
	stopped, took := time.Now(), time.Duration(0)
	for _, signal := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGCONT} {
		if err := syscall.Kill(j.running[rank].pid, signal); err != nil {
			return 0, fmt.Errorf("%v to rank %d: %w", signal, rank, err)
		}
		select {
		case n := <-named:
			if n.rank != rank {
				return 0, fmt.Errorf("rank %d was named, and rank %d was stopped", n.rank, rank)
			}
			if signal == syscall.SIGSTOP {
				took = n.at.Sub(stopped) - hangAfter
			}
		case <-time.After(local.Patience):
			return 0, fmt.Errorf("no event names rank %d after %v", rank, signal)
		case <-ctx.Done():
			return 0, context.Cause(ctx)
		}
	}
	return took, j.check()
}
