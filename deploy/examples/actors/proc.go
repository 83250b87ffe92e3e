package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"muster/transport/client"
)

// runProc joins the world as the rank that a host has spawned, and serves one counter until the
// cluster or the host stops the proc.
func runProc(ctx context.Context, muster *client.Client, rank *client.Rank) error {
	order := rank.Order
	c := &counter{joined: make(chan struct{})}
	me, err := muster.Join(ctx, client.MemberConfig{
		World: order.GetProc().GetWorld(), Generation: order.GetGeneration(), Rank: order.GetProc().GetRank(),
		Pass:   order.GetPass(), // proves that this is the proc that the host was told to spawn
		Actors: map[string]client.MessageHandler{"counter": c.handle},
	})
	if err != nil {
		return err
	}
	c.me = me
	close(c.joined)
	rank.Started()

	select {
	case <-me.Done():
	case <-ctx.Done():
		leaveCtx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = me.Leave(leaveCtx) // The member ends even if no leader answers.
	}
	if _, wasStopped := errors.AsType[*client.Stopped](me.Err()); wasStopped {
		return nil
	}
	return me.Err()
}

// counter is an actor that adds up numbers. Any other message makes it fail, until it is reset.
// The SDK passes it one message at a time, so it does not need a lock.
type counter struct {
	joined chan struct{} // closed when me is set
	me     *client.Member
	sum    int
	failed bool
}

func (c *counter) handle(ctx context.Context, m client.Message) {
	<-c.joined // The first message can arrive before Join returns.
	if err := c.apply(ctx, string(m.Payload)); err != nil {
		m.Reply([]byte("error: " + err.Error()))
		return
	}
	m.Reply([]byte(strconv.Itoa(c.sum)))
}

func (c *counter) apply(ctx context.Context, message string) error {
	if message == "reset" {
		c.sum, c.failed = 0, false
		return c.me.ReportRecovery(ctx, "counter")
	}
	if c.failed {
		return errors.New("the counter has failed")
	}
	n, err := strconv.Atoi(message)
	if err != nil {
		c.failed = true
		cause := fmt.Errorf("%q is not a number", message)
		return errors.Join(cause, c.me.ReportFailure("counter", cause))
	}
	c.sum += n
	return nil
}
