package batch

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"muster/cmd/internal/child/batchnode"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// execTunnel is a batchnode.Tunnel.
type execTunnel struct {
	exec     *client.Exec
	cluster  *client.Cluster
	start    *musterv1.ExecStart
	reopened time.Time // zero for the first tunnel
	unread   []byte
	// wasAborted means that the exec has ended although neither the head nor the leader has ended it.
	wasAborted bool

	mu  sync.Mutex
	err error
}

func (t *execTunnel) Read(p []byte) (int, error) {
	for len(t.unread) == 0 {
		_, frame, err := t.exec.Next(context.Background()) // Close ends it
		if exit := frame.GetExit(); exit != nil {
			err = t.explain(exit)
			t.wasAborted = exit.Aborted
		}
		if err != nil {
			t.mu.Lock()
			t.err = err
			t.mu.Unlock()
			return 0, err
		}
		t.unread = frame.GetStdout()
	}
	n := copy(p, t.unread)
	t.unread = t.unread[n:]
	return n, nil
}

func (t *execTunnel) explain(exit *musterv1.ExecExit) error {
	if exit.Aborted {
		return errors.New(exit.Failure)
	}
	return fmt.Errorf("the job has ended or lost its first node; see 'muster explain %s'", t.start.World)
}

// Reopen waits for the agent of the first node, as long as the cluster does.
func (t *execTunnel) Reopen(ctx context.Context) (batchnode.Tunnel, error) {
	const interval, callTimeout = 500 * time.Millisecond, 15 * time.Second
	for t.wasAborted && t.mayHeadLive(ctx) {
		time.Sleep(interval - time.Since(t.reopened)) // also if each new exec is aborted at once
		t.reopened = time.Now()
		requestCtx, cancel := context.WithTimeout(ctx, callTimeout)
		running, err := t.cluster.Exec(requestCtx, t.start)
		cancel()
		if err == nil {
			return &execTunnel{exec: running, cluster: t.cluster, start: t.start, reopened: t.reopened}, nil
		}
		switch client.RefusalOf(err).GetReason() {
		case musterv1.Reason_REASON_NOT_ALLOWED, musterv1.Reason_REASON_UNSUPPORTED:
			return nil, err
		}
	}
	return nil, t.Err()
}

// mayHeadLive waits for a leader. A head of a later attempt refuses the visit by itself.
func (t *execTunnel) mayHeadLive(ctx context.Context) bool {
	world, err := viewWithFirstNode(ctx, t.cluster, t.start.World)
	return err == nil && !isEnding(world) && firstNode(world).GetState() == musterv1.Assignment_STATE_STARTED
}

func (t *execTunnel) Write(p []byte) (int, error) { return t.exec.Write(p) }

func (t *execTunnel) Close() error {
	t.exec.Close()
	return nil
}

func (t *execTunnel) Err() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.err
}
