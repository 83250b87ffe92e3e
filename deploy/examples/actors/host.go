package main

import (
	"context"
	"crypto/rand"
	"sync"
	"syscall"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// host is a client.HostHandler that runs each proc as a goroutine.
type host struct {
	muster *client.Client
	stops  sync.Map // a context.CancelFunc for each *client.Rank
}

// startHost adds a host to the pool.
func startHost(ctx context.Context, muster *client.Client, name, world string) (*client.Member, error) {
	return muster.Join(ctx, client.MemberConfig{
		Machine: name,
		Key:     rand.Text(), // A host that survives restarts would store its key.
		Host:    &host{muster: muster},
		// A world without a program gets only the hosts that name it.
		Offer: &musterv1.HostSpec{Slots: procsPerHost, Worlds: []*musterv1.ReservedWorld{{World: world}}},
	})
}

// Spawn starts a proc, and reports its exit.
func (h *host) Spawn(rank *client.Rank) {
	ctx, stop := context.WithCancel(context.Background())
	h.stops.Store(rank, stop)
	go func() {
		defer stop()
		exit := &musterv1.Exit{}
		if err := runProc(ctx, h.muster, rank); err != nil {
			exit.Code, exit.Failure = 1, err.Error()
		}
		rank.Exited(exit)
	}()
}

// StopRank stops a proc. A host of real processes would kill the process after the timeout.
func (h *host) StopRank(rank *client.Rank, _ time.Duration, _ string) {
	if stop, ok := h.stops.Load(rank); ok {
		stop.(context.CancelFunc)()
	}
}

// Forget is called once the cluster has committed the exit of a proc.
func (h *host) Forget(rank *client.Rank) { h.stops.Delete(rank) }

// Goroutines do not outlive their process, so this host has nothing to store or to resume.
func (h *host) Accept(*client.Rank) error { return nil }
func (h *host) Resume(*client.Rank) bool  { return false }

func (h *host) SignalRank(*client.Rank, syscall.Signal) {}
func (h *host) WorldEnded(*musterv1.WorldEnded)         {}
