package client

import (
	"cmp"
	"context"
	"math/rand/v2"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// delay is the pause between attempts. It doubles from first to longest.
type delay struct {
	first, longest time.Duration
	next           time.Duration // 0 = first
}

// wait pauses. It returns the error of the context.
func (d *delay) wait(ctx context.Context) error {
	return sleep(ctx, d.take())
}

// take returns the next pause.
func (d *delay) take() time.Duration {
	pause := cmp.Or(d.next, d.first)
	d.next = min(2*pause, d.longest)
	return jitter(pause)
}

func (d *delay) reset() { d.next = 0 }

// jitter returns 50 to 150 % of a pause, so that clients that lost the same leader do not retry in
// step.
func jitter(pause time.Duration) time.Duration {
	return pause/2 + rand.N(pause)
}

// sleep pauses. It returns the error of the context.
func sleep(ctx context.Context, pause time.Duration) error {
	if pause <= 0 {
		return ctx.Err()
	}
	timer := time.NewTimer(pause)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

const (
	// maxSpread limits the time that a leader can announce.
	maxSpread = 5 * time.Second
	// A member waits for at most this part of its lease.
	leaseShare = 4
)

// spread distributes over time the reconnects of clients that lose the same leader. If they all
// came at once, they would delay each other and Raft. The members of one client come together,
// because they share a connection.
type spread struct {
	mu     sync.Mutex
	window time.Duration // announced by the last leader
	turn   time.Time     // of this client
}

func (s *spread) setWindow(milliseconds uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.window = min(time.Duration(milliseconds)*time.Millisecond, maxSpread)
}

func (s *spread) announced() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.window
}

// pause returns how long a member with these timeouts waits before it reconnects. It uses the
// announced window unless the given one is wider.
func (s *spread) pause(timeouts *musterv1.Timeouts, window time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if window = max(window, s.window); window == 0 {
		return 0
	}
	if time.Until(s.turn) <= 0 {
		s.turn = time.Now().Add(rand.N(window))
	}
	pause := time.Until(s.turn)
	if lease := time.Duration(timeouts.GetLeaseNs()); lease > 0 && pause > lease/leaseShare {
		pause = rand.N(lease / leaseShare)
	}
	return pause
}
