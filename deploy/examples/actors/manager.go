package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

const procs, procsPerHost = 4, 2

// manager owns a world, and sends messages to its actors.
type manager struct {
	cluster    *client.Cluster
	me         *client.Member
	world      string
	generation uint64
	created    uint64 // the state's number after the creation of the world
	calls      atomic.Uint64
}

// startManager creates a world without a program, so its hosts decide what a proc is.
func startManager(ctx context.Context, muster *client.Client, world string) (*manager, error) {
	created, err := muster.Cluster().UpsertWorld(ctx, &musterv1.UpsertWorldRequest{
		Spec:         &musterv1.WorldSpec{World: world, Shape: &musterv1.Shape{Dims: []uint32{procs}}, ProcsPerHost: procsPerHost},
		ReplaceEnded: true,
	})
	if err != nil {
		return nil, err
	}
	// A detached member can exchange messages, but is not supervised.
	me, err := muster.Join(ctx, client.MemberConfig{World: world + "-manager", Mode: musterv1.Mode_MODE_DETACHED})
	if err != nil {
		return nil, err
	}
	return &manager{cluster: muster.Cluster(), me: me, world: world, generation: created.GetGeneration(), created: created.GetNumber()}, nil
}

// awaitLive waits until all procs have joined and are healthy.
func (m *manager) awaitLive(ctx context.Context) error {
	_, err := m.cluster.WaitWorld(ctx, m.world, m.generation, client.UntilLive)
	return err
}

// ask sends a message to the counter of a rank, and waits for the reply. Each call has its own pid,
// so a late reply cannot be mistaken for the reply to another call.
func (m *manager) ask(ctx context.Context, rank uint32, message string) (string, error) {
	caller := fmt.Sprintf("caller[%d]", m.calls.Add(1))
	replies := make(chan string, 1)
	stop, err := m.me.Handle(caller, func(_ context.Context, reply client.Message) { replies <- string(reply.Payload) })
	if err != nil {
		return "", err
	}
	defer stop()
	post := client.Post{From: caller, To: fmt.Sprintf("%s[%d].counter", m.world, rank), Payload: []byte(message)}
	if err := m.me.Post(post).Wait(ctx); err != nil {
		return "", err
	}
	select {
	case reply := <-replies:
		return reply, nil
	case <-ctx.Done():
		return "", fmt.Errorf("no reply from %s: %w", post.To, ctx.Err())
	}
}

var errWorldEnded = errors.New("the world has ended")

// watch prints the failures and recoveries of actors until the world has been stopped.
func (m *manager) watch(ctx context.Context, print func(string)) error {
	request := &musterv1.WatchRequest{From: m.created, Worlds: []string{m.world}}
	for {
		err := m.cluster.Watch(ctx, request, func(r *musterv1.WatchResponse) error {
			for _, e := range r.GetEvents() {
				switch {
				case e.GetKind() == musterv1.Event_KIND_ACTOR_FAILED, e.GetKind() == musterv1.Event_KIND_ACTOR_RECOVERED:
					print(fmt.Sprintf("ranks %v: %s", client.RanksOf(e), e.GetText()))
				case e.GetStatus() == musterv1.Status_STATUS_STOPPED:
					return errWorldEnded
				}
			}
			return nil
		})
		// A watcher that keeps a copy of the state must read it again in the first two cases.
		if restored, ok := errors.AsType[*client.Restored](err); ok {
			print("the state was restored")
			request.From = restored.Epoch
		} else if compacted, ok := errors.AsType[*client.Compacted](err); ok {
			print("some events were missed")
			request.From = compacted.Number
		} else if errors.Is(err, errWorldEnded) {
			return nil
		} else {
			return err
		}
	}
}

// stop stops the world, and waits until all its procs have exited.
func (m *manager) stop(ctx context.Context) error {
	_, err := m.cluster.Stop(ctx, &musterv1.StopRequest{Worlds: []string{m.world}, Generation: m.generation, Reason: "the work is done"})
	if err != nil {
		return err
	}
	_, err = m.cluster.WaitWorld(ctx, m.world, m.generation, client.UntilEnded)
	return err
}
