package main

import (
	"bytes"
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/mustertest"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// patience is long, because these tests must pass on a busy machine.
const patience = 5 * time.Minute

// The second run replaces the stopped world and the hosts of the first.
func TestRun(t *testing.T) {
	t.Parallel()
	cluster := mustertest.Start(t, mustertest.Config{})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for range 2 {
		var mu sync.Mutex
		var lines []string
		require.NoError(t, run(ctx, cluster.Client(), func(line string) {
			mu.Lock()
			defer mu.Unlock()
			lines = append(lines, line)
		}))
		require.ElementsMatch(t, []string{
			"sent 2, got 2",
			"sent 3, got 5",
			`sent three, got error: "three" is not a number`,
			`ranks [3]: actor counter[0] failed: "three" is not a number`,
			"ranks [3]: actor counter[0] recovered",
			"sent reset, got 0",
			"sent 7, got 7",
		}, lines)
	}
}

func TestSystem_SurvivesFailoverAndRestore(t *testing.T) {
	t.Parallel()
	cluster := mustertest.Start(t, mustertest.Config{Servers: 3})
	muster := cluster.Client()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()

	m, err := startManager(ctx, muster, "counters")
	require.NoError(t, err)
	events, watched := make(chan string, 100), make(chan error, 1)
	go func() { watched <- m.watch(ctx, func(line string) { events <- line }) }()
	expectEvent := func(want string) {
		t.Helper()
		select {
		case got := <-events:
			require.Equal(t, want, got)
		case <-ctx.Done():
			t.Fatalf("missing event: %s", want)
		}
	}
	expectReply := func(rank uint32, message, want string) {
		t.Helper()
		got, err := m.ask(ctx, rank, message)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	for _, name := range []string{"a", "b"} {
		_, err := startHost(ctx, muster, name, m.world)
		require.NoError(t, err)
	}
	require.NoError(t, m.awaitLive(ctx))

	// Each message counts exactly once, although the leader is killed between them.
	for rank := range uint32(procs) {
		expectReply(rank, "1", "1")
	}
	killed := cluster.KillLeader(t)
	for rank := range uint32(procs) {
		expectReply(rank, "1", "2")
	}
	cluster.Restart(t, killed)

	// The next leader knows of a failed actor, and the watcher neither misses nor repeats an event.
	expectReply(1, "x", `error: "x" is not a number`)
	expectEvent(`ranks [1]: actor counter[0] failed: "x" is not a number`)
	killed = cluster.KillLeader(t)
	unhealthy, err := m.cluster.WorldSupervision(ctx, &musterv1.WorldSupervisionRequest{World: m.world})
	require.NoError(t, err)
	require.Len(t, unhealthy.GetProcs(), 1)
	require.Equal(t, "counter", unhealthy.GetProcs()[0].GetFailedActors()[0].GetActor())
	expectReply(1, "reset", "0")
	expectEvent("ranks [1]: actor counter[0] recovered")
	require.NoError(t, m.awaitLive(ctx))
	cluster.Restart(t, killed)

	// A restore takes back the state of the cluster, but not that of the actors.
	var backup bytes.Buffer
	_, err = m.cluster.SaveState(ctx, &backup, false)
	require.NoError(t, err)
	expectReply(0, "10", "12")
	_, err = m.cluster.UpsertWorld(ctx, &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{World: "later", Shape: &musterv1.Shape{}}})
	require.NoError(t, err)
	_, err = m.cluster.RestoreState(ctx, bytes.NewReader(backup.Bytes()), false)
	require.NoError(t, err)
	expectEvent("the state was restored")
	view, err := m.cluster.ViewAll(ctx, &musterv1.ViewRequest{})
	require.NoError(t, err)
	require.Len(t, view.GetWorlds(), 1)

	// The members join again now. A reply to an earlier incarnation is not delivered, so this repeats
	// a message that changes nothing.
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		attempt, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		got, err := m.ask(attempt, 0, "0")
		assert.NoError(t, err)
		assert.Equal(t, "12", got)
	}, patience, 50*time.Millisecond)

	require.NoError(t, m.stop(ctx))
	require.NoError(t, <-watched)
}

// A host that does not name the world gets no ranks, and the explanation of the world says why.
func TestHost_MustNameTheWorld(t *testing.T) {
	t.Parallel()
	muster := mustertest.Start(t, mustertest.Config{}).Client()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	m, err := startManager(ctx, muster, "counters")
	require.NoError(t, err)
	_, err = muster.Join(ctx, client.MemberConfig{Machine: "a", Key: "key", Host: &host{muster: muster}, Offer: &musterv1.HostSpec{Slots: procs}})
	require.NoError(t, err)

	why, err := m.cluster.Explain(ctx, &musterv1.ExplainRequest{World: m.world})
	require.NoError(t, err)
	require.EqualValues(t, procs, why.GetMissingCount())
	require.Contains(t, strings.Join(why.GetNotes(), "\n"), "Offer.Worlds")
}

// silentHost spawns procs that do not join.
type silentHost struct {
	host
	spawned chan *client.Rank
}

func (h *silentHost) Spawn(rank *client.Rank) {
	rank.Started()
	h.spawned <- rank
}

func TestHost_ReportsForAProcThatHasNotJoined(t *testing.T) {
	t.Parallel()
	muster := mustertest.Start(t, mustertest.Config{}).Client()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	m, err := startManager(ctx, muster, "counters")
	require.NoError(t, err)
	h := &silentHost{spawned: make(chan *client.Rank, procs)}
	for _, name := range []string{"a", "b"} {
		offer := &musterv1.HostSpec{Slots: procsPerHost, Worlds: []*musterv1.ReservedWorld{{World: m.world}}}
		_, err = muster.Join(ctx, client.MemberConfig{Machine: name, Key: name, Host: h, Offer: offer})
		require.NoError(t, err)
	}
	require.NoError(t, m.awaitLive(ctx))
	unhealthy := func() []*musterv1.ProcView {
		r, err := m.cluster.WorldSupervision(ctx, &musterv1.WorldSupervisionRequest{World: m.world})
		require.NoError(t, err)
		return r.GetProcs()
	}

	rank := <-h.spawned
	require.NoError(t, rank.ReportFailure("first", assert.AnError))
	require.NoError(t, rank.ReportFailure("second", assert.AnError))
	require.NoError(t, rank.ReportRecovery(ctx, "first"))
	require.Len(t, unhealthy(), 1)
	require.NoError(t, rank.ReportRecovery(ctx, "second"))
	require.Empty(t, unhealthy())
}
