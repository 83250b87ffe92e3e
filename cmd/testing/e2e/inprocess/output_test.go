package inprocess

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/system/output"
	"muster/transport/client"
)

// writer is an Agent whose programs have output.
type writer struct {
	*Agent
	logs    sync.Map // text by spawn order
	queries atomic.Int64
	lag     time.Duration // how slow its clock is
}

func joinWriter(t *testing.T, c *Cluster, name string, slots uint32) *writer {
	w := &writer{Agent: NewAgent()}
	cfg := w.Config(name)
	cfg.Host, cfg.Offer.Slots = w, slots
	w.Member = JoinWith(t, c.ClientAt(name), cfg)
	return w
}

func (w *writer) text(order uint64) string {
	text, _ := w.logs.LoadOrStore(order, "")
	return text.(string)
}

func (w *writer) Query(_ context.Context, q *musterv1.OutputQuery) (*musterv1.HostOutput, error) {
	w.queries.Add(1)
	text := w.text(q.Run.Order)
	data := text[q.Offset:min(len(text), int(q.Offset)+output.MaxExcerpt)]
	return &musterv1.HostOutput{Excerpt: &musterv1.Excerpt{Offset: q.Offset, Data: []byte(data), Size: int64(len(text))}}, nil
}

// write adds to the output of a run, and sends its last bytes to the servers.
func (w *writer) write(t *testing.T, r *client.Rank, text string) {
	text = w.text(r.Number) + text
	w.logs.Store(r.Number, text)
	from := max(len(text)-100, 0)
	require.NoError(t, w.Member.SendTails(Soon(t), []*musterv1.Excerpt{{
		Run: w.outputRun(r), Offset: int64(from), Data: []byte(text[from:]), Size: int64(len(text)),
	}}))
}

func (w *writer) outputRun(r *client.Rank) *musterv1.OutputRun {
	o := r.Order
	return &musterv1.OutputRun{
		World: o.Proc.World, Generation: o.Generation, Rank: o.Proc.Rank, Order: r.Number, Attempt: o.Attempt, Pass: o.Pass,
		BeganUnixMs: time.Now().Add(-w.lag).UnixMilli(),
	}
}

// readRound reads pages until there are no more, and advances the cursor.
func readRound(t *testing.T, cl *client.Client, q *musterv1.LogsRequest) (string, *musterv1.LogsResponse) {
	t.Helper()
	var text strings.Builder
	for {
		page, err := cl.Cluster().Logs(Soon(t), q)
		require.NoError(t, err)
		require.Less(t, proto.Size(page), 1100<<10)
		for _, chunk := range page.Chunks {
			text.Write(chunk.Data)
		}
		if q.Cursor = page.Cursor; !page.More {
			return text.String(), page
		}
	}
}

func requireRound(t *testing.T, cl *client.Client, q *musterv1.LogsRequest, want string) *musterv1.LogsResponse {
	t.Helper()
	got, last := readRound(t, cl, q)
	require.True(t, got == want, "got %d bytes %.200q, want %d bytes %.200q; %v", len(got), got, len(want), want, last.Notes)
	return last
}

// TestLogs_Pages: many ranks and long logs arrive completely and in order.
func TestLogs_Pages(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		const ranks = 1040
		cl := c.Client()
		var hosts []*writer
		for i := range 8 {
			hosts = append(hosts, joinWriter(t, c, fmt.Sprint("h", i), ranks/8))
		}
		c.LiveGang(t, cl, "w", ranks, ranks/8, nil)
		var want strings.Builder
		for rank := range uint32(ranks) {
			h, text := hosts[slices.IndexFunc(hosts, func(h *writer) bool { return h.Run(rank) != nil })], fmt.Sprintln(rank)
			if rank%1000 == 30 {
				text = strings.Repeat(text, 400_000)
			}
			if want.WriteString(text); rank%50 == 0 {
				h.write(t, h.Run(rank), text)
			} else {
				h.logs.Store(h.Run(rank).Number, text)
			}
		}
		q := &musterv1.LogsRequest{World: "w"}
		requireRound(t, cl, q, want.String())
		_, err := cl.Cluster().Logs(Soon(t), q)
		require.ErrorContains(t, err, "cannot follow more than 1024 ranks")
		for _, m := range c.Members {
			page, err := musterv1grpc.NewSystemServiceClient(c.Conn(m)).Logs(Soon(t), &musterv1.LogsRequest{World: "w", Rank: new(uint32(7))})
			require.NoError(t, err)
			require.Equal(t, "7\n", string(page.Chunks[0].Data))
		}
	})
}

func TestLogs_Follow(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl, a, q := c.Client(), joinWriter(t, c, "a", 2), &musterv1.LogsRequest{World: "w"}
		c.LiveGang(t, cl, "w", 2, 2, nil)
		a.write(t, a.Run(0), "one\n")
		requireRound(t, cl, q, "one\n")
		before := a.queries.Load()
		require.False(t, requireRound(t, cl, q, "").Ended)
		require.Equal(t, before, a.queries.Load(), "silent ranks cost their host nothing")

		long := strings.Repeat("more than the servers have\n", 100)
		a.write(t, a.Run(1), long)
		c.Network.Cut("a", c.Leader().Address)
		page, err := cl.Cluster().Logs(Soon(t), q)
		require.NoError(t, err)
		require.Equal(t, []string{"rank 1: waiting for host a, which does not answer"}, page.Notes)
		q.Cursor = page.Cursor
		c.Kill(c.Leader())
		requireRound(t, cl, q, long)

		a.write(t, a.Run(0), "two\n")
		_, err = cl.Cluster().Restart(Soon(t), &musterv1.RestartRequest{World: "w", All: true})
		require.NoError(t, err)
		c.Eventually("attempt 2", func() bool { return a.Run(0).Order.Attempt == 2 })
		a.write(t, a.Run(0), "three\n")
		require.True(t, requireRound(t, cl, &musterv1.LogsRequest{World: "w", Attempt: 1}, "one\ntwo\n"+long).Ended)
		StopWorld(t, cl, "w")
		c.AwaitStatus("w", musterv1.Status_STATUS_STOPPED)
		require.True(t, requireRound(t, cl, q, "two\nthree\n").Ended)
	})
}

// By the clock of its host, the next run begins before the failure that it follows.
func TestLogs_OfTheRunThatFailed(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl, a := c.Client(), joinWriter(t, c, "a", 1)
		a.lag = 900 * time.Millisecond
		CreateGang(t, cl, "w", 1, 1, func(u *musterv1.UpsertWorldRequest) {
			u.Spec.Restart = &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_ALL, MaxRestarts: 1}
		})
		c.AwaitStatus("w", Live)
		a.write(t, a.Run(0), "fails\n")
		a.Run(0).Exited(&musterv1.Exit{Code: 1})
		c.Eventually("attempt 2", func() bool { return a.Run(0).Order.Attempt == 2 })
		a.write(t, a.Run(0), "runs\n")
		failed := c.World("w").EarlierCauses[0].AtUnixMs
		require.Less(t, time.Since(time.UnixMilli(failed)), a.lag)
		requireRound(t, cl, &musterv1.LogsRequest{World: "w", AroundFailure: true}, "fails\n")
		requireRound(t, cl, &musterv1.LogsRequest{World: "w", AtUnixMs: failed}, "fails\n")
		requireRound(t, cl, &musterv1.LogsRequest{World: "w", AtUnixMs: time.Now().UnixMilli()}, "runs\n")
		printed := failed / 1000 * 1000
		require.Less(t, printed, failed)
		requireRound(t, cl, &musterv1.LogsRequest{World: "w", AroundFailure: true, AtUnixMs: printed}, "fails\n")
	})
}

// TestLogs_OutliveHostAndLeader: also a leader that was away when the output was sent has it.
func TestLogs_OutliveHostAndLeader(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl, a, leader := c.Client(), joinWriter(t, c, "a", 1), c.Leader()
		away := c.Members[(slices.Index(c.Members, leader)+1)%3]
		c.LiveGang(t, cl, "w", 1, 1, nil)
		c.Kill(away)
		a.write(t, a.Run(0), strings.Repeat("x", 200)+"\nlast words\n")
		require.NoError(t, a.Member.Leave(Soon(t)))
		c.Kill(leader)
		c.Start(away)
		require.Contains(t, requireRound(t, cl, &musterv1.LogsRequest{World: "w"}, "last words\n").Notes[0], "host a: it has gone")
		c.RequireConverged()
		require.NoError(t, call(t, c.Conn(c.Leader()), &musterv1.TransferLeaderRequest{Node: away.Name}))
		time.Sleep(3 * time.Second)
		require.Equal(t, away, c.Leader())
		requireRound(t, cl, &musterv1.LogsRequest{World: "w"}, "last words\n")
	})
}

func TestLogs_OnlyFromTheHostOfTheRun(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl, a := c.Client(), joinWriter(t, c, "a", 2)
		c.LiveGang(t, cl, "w", 2, 2, nil)
		evil := joinWriter(t, c, "evil", 1)
		evil.write(t, a.Run(0), "forged with a stolen pass while the rank runs\n")
		StopWorld(t, cl, "w")
		c.AwaitStatus("w", musterv1.Status_STATUS_STOPPED)
		for _, pass := range []string{"", a.Run(1).Order.Pass, a.Run(0).Order.Pass + "0"} {
			forged := &client.Rank{Number: a.Run(0).Number, Order: proto.CloneOf(a.Run(0).Order)}
			forged.Order.Pass = pass
			evil.write(t, forged, "forged without its pass\n")
		}
		require.NoError(t, evil.Member.SendTails(Soon(t), []*musterv1.Excerpt{{}, {Run: &musterv1.OutputRun{World: "w"}, Offset: -1, Marks: []int64{1}}}))
		requireRound(t, cl, &musterv1.LogsRequest{World: "w"}, "")
		a.write(t, a.Run(0), "true\n")
		evil.write(t, a.Run(0), "forged after the true host has sent some\n")

		require.NoError(t, a.Member.Leave(Soon(t)))
		cfg := evil.Config("a") // another identity takes the name
		cfg.Host = evil
		JoinWith(t, c.ClientAs(c.Identity("eve", HostRole, ""), "eve"), cfg)
		requireRound(t, cl, &musterv1.LogsRequest{World: "w"}, "true\n")
		require.Zero(t, evil.queries.Load())
	})
}
