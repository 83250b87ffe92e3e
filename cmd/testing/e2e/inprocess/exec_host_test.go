package inprocess

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// execHost is an Agent that runs these commands: "cat" copies its input, "flood" writes without
// end, "sleep" does nothing, "late" ends after 20 seconds, and any other one
// prints its rank and exits with it.
type execHost struct {
	*Agent
	started, running, written atomic.Int64
}

func joinExecHost(t *testing.T, c *Cluster, name string, features ...string) *execHost {
	t.Helper()
	h := &execHost{Agent: NewAgent()}
	h.Offer.Features = slices.Concat([]string{"environment", "exec"}, features, []string{"unprivileged"})
	cfg := h.Config(name)
	cfg.Host = h
	h.Member = JoinWith(t, c.ClientAt(name), cfg)
	return h
}

func (h *execHost) Exec(ctx context.Context, c *client.Command) *musterv1.ExecExit {
	h.started.Add(1)
	h.running.Add(1)
	defer h.running.Add(-1)
	switch rank := c.Rank.Order.Proc.Rank; string(c.Order.Command[0]) {
	case "cat":
		for frame, err := c.Input(); err == nil && !frame.GetEnd(); frame, err = c.Input() {
			_, _ = c.Stdout().Write(frame.GetStdin())
		}
	case "flood":
		for data := make([]byte, 16<<10); ctx.Err() == nil; {
			n, _ := c.Stdout().Write(data)
			h.written.Add(int64(n))
		}
	case "late":
		time.Sleep(20 * time.Second)
		fmt.Fprint(c.Stdout(), "late")
		return &musterv1.ExecExit{Code: 7}
	case "sleep":
		<-ctx.Done()
	default:
		fmt.Fprint(c.Stdout(), "rank ", rank)
		fmt.Fprint(c.Stderr(), "by ", c.Order.Caller)
		return &musterv1.ExecExit{Code: rank}
	}
	return &musterv1.ExecExit{}
}

func (h *execHost) awaitRunning(c *Cluster, n int64) {
	c.t.Helper()
	c.Eventually(fmt.Sprint(n, " commands"), func() bool { return h.running.Load() == n })
}

func execOf(world string, rank uint32, command ...string) *musterv1.ExecStart {
	q := &musterv1.ExecStart{World: world, Rank: rank}
	for _, word := range command {
		q.Command = append(q.Command, []byte(word))
	}
	return q
}

func startExec(t *testing.T, cl *client.Client, q *musterv1.ExecStart) *client.Exec {
	t.Helper()
	e, err := cl.Cluster().Exec(Soon(t), q)
	require.NoError(t, err)
	return e
}

// execResult is what a caller has got from the command of one rank.
type execResult struct {
	Stdout, Stderr, Failure string
	Code                    uint32
	Aborted                 bool
}

// readExec reads an exec to its end. The error is nil if that is regular.
func readExec(t *testing.T, e *client.Exec) (map[uint32]execResult, error) {
	defer e.Close()
	results := map[uint32]execResult{}
	for ctx := Soon(t); ; {
		rank, frame, err := e.Next(ctx)
		if errors.Is(err, io.EOF) {
			return results, nil
		}
		if err != nil {
			return results, err
		}
		r, exit := results[rank], frame.GetExit()
		r.Stdout, r.Stderr = r.Stdout+string(frame.GetStdout()), r.Stderr+string(frame.GetStderr())
		r.Code, r.Failure, r.Aborted = exit.GetCode(), exit.GetFailure(), exit.GetAborted()
		results[rank] = r
	}
}

func runExec(t *testing.T, cl *client.Client, q *musterv1.ExecStart) map[uint32]execResult {
	t.Helper()
	results, err := readExec(t, startExec(t, cl, q))
	require.NoError(t, err)
	return results
}

// execEvents returns the texts of the execs in the history of a world.
func execEvents(t *testing.T, cl *client.Client, world string) (texts []string) {
	t.Helper()
	r, err := cl.Cluster().History(Soon(t), &musterv1.HistoryRequest{World: world})
	require.NoError(t, err)
	for _, e := range r.Generations[0].Events {
		if e.Kind == musterv1.Event_KIND_EXEC {
			texts = append(texts, e.Caller+": "+e.Text)
		}
	}
	return texts
}
