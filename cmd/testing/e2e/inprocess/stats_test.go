package inprocess

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

const oddRank = 937

// charter is a writer whose runs do ten steps a second in the point with their attempt's number.
// oddRank is slower, and has another stack.
type charter struct{ *writer }

func joinCharter(t *testing.T, c *Cluster, name string, slots uint32) charter {
	h := charter{&writer{Agent: NewAgent()}}
	cfg := h.Config(name)
	cfg.Host, cfg.Offer.Slots = h, slots
	h.Member = JoinWith(t, c.ClientAt(name), cfg)
	return h
}

func (h charter) Query(ctx context.Context, q *musterv1.OutputQuery) (*musterv1.HostOutput, error) {
	rate, stack := float32(10), "all_reduce"
	if q.Run.Rank == oddRank {
		rate, stack = 7, "read_shard"
	}
	switch {
	case q.Dump:
		time.Sleep(100 * time.Millisecond)
		return &musterv1.HostOutput{Dump: &musterv1.RankDump{Processes: []*musterv1.RankDump_Process{{Stack: stack}}}}, nil
	case q.Series != nil:
		steps := []*musterv1.Series_Values{{Means: []float32{rate}}}
		return &musterv1.HostOutput{Series: &musterv1.Series{First: q.Run.Attempt - 1, Kinds: steps}}, nil
	}
	return h.writer.Query(ctx, q)
}

// announce sends the empty tail of rank 0.
func (h charter) announce(t *testing.T) {
	require.NoError(t, h.Member.SendTails(Soon(t), []*musterv1.Excerpt{{Run: h.outputRun(h.Run(0))}}))
}

func requireStats(t *testing.T, cl *client.Client) *musterv1.StatsResponse {
	stats, err := cl.Cluster().Stats(Soon(t), &musterv1.StatsRequest{World: "w"})
	require.NoError(t, err)
	return stats
}

func TestStatsAndDump_OfAThousandRanks(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		const ranks, hosts = 1040, 8
		cl := c.Client()
		for i := range hosts {
			joinCharter(t, c, fmt.Sprint("h", i), ranks/hosts)
		}
		c.LiveGang(t, cl, "w", ranks, ranks/hosts, nil)

		stats := requireStats(t, cl)
		require.Equal(t, []string{"ranks from 1024 on are omitted: specify a rank to see it"}, stats.Notes)
		require.EqualValues(t, 1024, stats.Ranks)
		steps := stats.Curves[0]
		require.Equal(t, []float64{7, 10, 10}, []float64{steps.Low[0], steps.Median[0], steps.High[0]})
		require.EqualValues(t, oddRank, steps.Outlier.GetRank())

		dump, err := cl.Cluster().Dump(Soon(t), &musterv1.DumpRequest{World: "w"})
		require.NoError(t, err)
		require.Len(t, dump.Groups, 2)
		require.Equal(t, []uint32{oddRank}, dump.Groups[0].Ranks)
		require.Len(t, dump.Groups[1].Ranks, ranks-1)
		require.Len(t, dump.Ranks, 64)
		require.EqualValues(t, 63, dump.Ranks[63].Rank)
	})
}

// The second attempt runs on another host, and writes no output.
func TestStats_OfEarlierHosts(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl, a := c.Client(), joinCharter(t, c, "a", 1)
		CreateGang(t, cl, "w", 1, 1, func(u *musterv1.UpsertWorldRequest) {
			u.Spec.Restart = &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_ALL, MaxRestarts: 1}
		})
		c.AwaitStatus("w", Live)
		a.announce(t)
		a.write(t, a.Run(0), "first\n")
		b := joinCharter(t, c, "b", 1)
		require.NoError(t, call(t, c.Conn(c.Leader()),
			&musterv1.ScheduleHostRequest{Host: "a", State: musterv1.Scheduling_STATE_DRAINING, StopAll: true}))
		c.Eventually("attempt 2", func() bool { return b.Run(0) != nil })
		b.announce(t)
		time.Sleep(2 * time.Second)
		StopWorld(t, cl, "w")
		c.AwaitStatus("w", musterv1.Status_STATUS_STOPPED)
		c.Kill(c.Leader())

		stats := requireStats(t, cl)
		require.Equal(t, []float64{10, 10}, stats.Curves[0].Median[:2])
		require.Equal(t, "b", stats.Curves[0].Lines[0].Machine)
		require.Len(t, stats.Attempts, 2)
		requireRound(t, cl, &musterv1.LogsRequest{World: "w"}, "first\n")

		require.NoError(t, a.Member.Leave(Soon(t)))
		stats = requireStats(t, cl)
		require.Equal(t, 1, slices.Index(stats.Curves[0].Median, 10))
		require.Equal(t, []string{"rank 0: no curves from host a: it has gone"}, stats.Notes)
	})
}
