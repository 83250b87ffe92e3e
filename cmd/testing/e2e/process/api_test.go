package process

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// soon returns a context for calls that must succeed.
func soon(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	t.Cleanup(cancel)
	return ctx
}

func (c *Cluster) summaryOf(job string) *musterv1.JobSummary {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	found, err := c.client.Cluster().FindJob(ctx, &musterv1.FindJobRequest{Name: job})
	require.NoError(c.t, err)
	return found.GetJob()
}

// TestAPI_OfJobs uses the Go SDK on jobs that a real agent runs.
func TestAPI_OfJobs(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	subtests := batchPoolOn(t, OneServer(t, longLease...), 1).sideBySide(t)
	defer subtests.wait()
	viewOf := func(t *testing.T, u *batchUser, world string) *musterv1.WorldView {
		view, err := u.client.Cluster().View(soon(t), &musterv1.ViewRequest{Worlds: []string{world}})
		require.NoError(t, err)
		require.Len(t, view.GetWorlds(), 1)
		return view.Worlds[0]
	}

	subtests.run("an error has a detail", func(t *testing.T, u *batchUser) {
		u.must("world", "create", "taken", "--procs", "1")
		spec := &musterv1.WorldSpec{World: "taken", Shape: &musterv1.Shape{Dims: []uint32{2}}}
		_, err := u.client.Cluster().UpsertWorld(soon(t), &musterv1.UpsertWorldRequest{Spec: spec})
		detail := client.RefusalOf(err).GetDetail()
		require.Equal(t, musterv1.Detail_CODE_SPEC_DIFFERS, detail.GetCode(), "%v", err)
		require.Equal(t, []string{"taken"}, detail.GetArgs())
	})
	subtests.run("a condition has a detail", func(t *testing.T, u *batchUser) {
		u.must("submit", "--name", "pauses", "--restart", "all", "--backoff", "1h-1h", "--", "false")
		u.Eventually("the code of a pause", func() bool {
			return viewOf(t, u, "pauses").GetCondition().GetDetail().GetCode() == musterv1.Detail_CODE_PAUSES
		})
		require.Equal(t, musterv1.Detail_CODE_PAUSES, u.summaryOf("pauses").GetDetail().GetCode())
	})
	subtests.run("a cause has a detail", func(t *testing.T, u *batchUser) {
		u.must("submit", "--name", "hangs", "--hang-after", "1s,start=1s", "--on-hang", "restart", "--restart", "all", "--backoff", "1h-1h",
			"--", "sleep", "1000")
		var causes []*musterv1.Cause
		u.Eventually("the end of the first attempt", func() bool {
			causes = viewOf(t, u, "hangs").GetEarlierCauses()
			return len(causes) > 0
		})
		require.Equal(t, musterv1.Detail_CODE_STALLED, causes[0].GetDetail().GetCode(), "%v", causes)
	})
	subtests.run("a restart has a scope and a cause", func(t *testing.T, u *batchUser) {
		u.sh("muster submit --name twice --restart all -- sleep 600 && muster world wait twice --for live")
		u.must("world", "restart", "twice", "--all")
		u.shows(`"scope": ?"SCOPE_JOB",\s*"fault": ?"FAULT_`, "watch", "twice", "--from", "1", "--timeout", "1s", "-o", "json")
	})
	subtests.run("a summary has a batch record", func(t *testing.T, u *batchUser) {
		id := u.sbatch("--wait -J 'my run' -A lab -q high -p all --comment why -c 3 --mem 100M", "#!/bin/sh\ntrue")
		record := u.summaryOf(id).GetBatch()
		require.Equal(t, []string{"my run", u.sh("id -un"), "lab", "high", "all", "why"},
			[]string{record.GetName(), record.GetUser(), record.GetAccount(), record.GetQos(), record.GetPartition(), record.GetComment()})
		require.EqualValues(t, 3, record.GetCpus())
		require.EqualValues(t, 100<<20, record.GetRankMemoryBytes())
	})
	subtests.run("a job ends when its client goes away", func(t *testing.T, u *batchUser) {
		// attend starts a job that lasts as long as a new client. It returns the process of the job.
		attend := func(name string) (_ *client.Client, pid int) {
			caller, lease := u.Client(), []byte(fmt.Sprintf("%16s", name))
			held, ended := make(chan struct{}), make(chan error, 1)
			go func() {
				ended <- caller.Cluster().Attend(t.Context(), &musterv1.AttendRequest{Lease: lease}, func() { close(held) })
			}()
			select {
			case <-held:
			case err := <-ended:
				t.Fatal(err)
			}
			dir := t.TempDir()
			_, err := caller.Cluster().UpsertWorld(soon(t), &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{
				World: name, Shape: &musterv1.Shape{Dims: []uint32{1}}, Lease: &musterv1.CallerLease{Id: lease},
				Exec: &musterv1.Exec{Program: "sh", Args: []string{"-c", `echo $$ >"$0"/pid; exec sleep 1000`, dir}},
			}})
			require.NoError(t, err)
			return caller, pids(t, u.Cluster, dir, 1)[0]
		}
		_, kept := attend("kept")
		leaves, abandoned := attend("abandoned")
		require.NoError(t, leaves.Close())
		requireGone(t, u.Cluster, []int{abandoned})
		u.shows("its caller has gone", "explain", "abandoned")
		require.True(t, alive(kept))
	})
}

// sdkHost is a host of the Go SDK whose ranks have no process.
type sdkHost struct {
	// accept is called for each order. The host confirms the order when accept has returned.
	accept func(*client.Rank)
}

func (h sdkHost) Accept(rank *client.Rank) error {
	h.accept(rank)
	return nil
}

func (sdkHost) Spawn(rank *client.Rank) { rank.Started() }

func (sdkHost) StopRank(rank *client.Rank, _ time.Duration, _ string) { rank.Exited(&musterv1.Exit{}) }

func (sdkHost) Resume(*client.Rank) bool                { return false }
func (sdkHost) Forget(*client.Rank)                     {}
func (sdkHost) SignalRank(*client.Rank, syscall.Signal) {}
func (sdkHost) WorldEnded(*musterv1.WorldEnded)         {}

// join adds the host to the pool, for one world.
func (h sdkHost) join(t *testing.T, c *Cluster, name, world string, slots uint32) {
	t.Helper()
	offer := &musterv1.HostSpec{Slots: slots, Worlds: []*musterv1.ReservedWorld{{World: world}}}
	_, err := c.Client().Join(soon(t), client.MemberConfig{Machine: name, Key: name, Address: "tcp:127.0.0.1", Host: h, Offer: offer})
	require.NoError(t, err)
}

// TestAPI_ActorRecovers: a proc reports for itself, and a host reports for its rank.
func TestAPI_ActorRecovers(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, longLease...)
	type reporter interface {
		ReportFailure(actor string, cause error) error
		ReportRecovery(ctx context.Context, actor string) error
	}
	recovers := func(t *testing.T, world string, rank uint32, r reporter) {
		c := c.in(t)
		c.wait(t, 0, world, "live")
		before, err := c.client.Cluster().View(soon(t), &musterv1.ViewRequest{})
		require.NoError(t, err)
		require.NoError(t, r.ReportFailure("trainer", errors.New("the loss is NaN")))
		c.shows(`Status: +Unhealthy`, "world", "get", world)
		require.NoError(t, r.ReportRecovery(soon(t), "trainer"))
		c.wait(t, 0, world, "live")

		watch := Start(t, "watch", "watch", world, "--servers", c.Addresses(),
			"--kind", "actor-recovered", "--from", fmt.Sprint(before.Number))
		c.Eventually("the event", func() bool { return strings.Contains(watch.Log(), "actor trainer[0] recovered") })
		var ranks []uint32
		found := errors.New("found")
		request := &musterv1.WatchRequest{From: before.Number, Kinds: []musterv1.Event_Kind{musterv1.Event_KIND_ACTOR_RECOVERED}}
		err = c.client.Cluster().Watch(soon(t), request, func(r *musterv1.WatchResponse) error {
			if len(r.GetEvents()) == 0 {
				return nil
			}
			ranks = client.RanksOf(r.Events[0])
			return found
		})
		require.ErrorIs(t, err, found)
		require.Equal(t, []uint32{rank}, ranks)
	}

	t.Run("Member", func(t *testing.T) {
		c.in(t).must("world", "create", "joined", "--procs", "3")
		var last *client.Member
		for rank := range uint32(3) {
			var err error
			last, err = c.client.Join(soon(t), client.MemberConfig{World: "joined", Rank: rank, Key: fmt.Sprint(rank)})
			require.NoError(t, err)
		}
		recovers(t, "joined", 2, last)
	})
	t.Run("Rank", func(t *testing.T) {
		c.in(t).must("world", "create", "spawned", "--procs", "2", "--procs-per-host", "2")
		second := make(chan *client.Rank, 1)
		sdkHost{accept: func(rank *client.Rank) {
			if rank.Order.GetProc().GetRank() == 1 {
				second <- rank
			}
		}}.join(t, c.in(t), "a", "spawned", 2)
		c.in(t).wait(t, 0, "spawned", "live")
		recovers(t, "spawned", 1, <-second)
	})
}
