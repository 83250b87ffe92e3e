package inprocess

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/raftnode/raftnodetest"
	"muster/transport/client"
)

func execOfAll(world string, parallel uint32, command ...string) *musterv1.ExecStart {
	q := execOf(world, 0, command...)
	q.All, q.Parallel = true, parallel
	return q
}

// unplug takes the network of the machine "laptop" away.
func unplug(c *Cluster) (mend func()) {
	c.Network.SetUnbounded()
	return c.Network.ImpairBoth(raftnodetest.Fault{From: "laptop", Blocked: true})
}

// requireEcho sends bytes through "cat", and calls meanwhile when they are under way.
func requireEcho(t *testing.T, e *client.Exec, size int, meanwhile func()) {
	t.Helper()
	sent := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(size)}).Read(sent)
	go func() { _, _ = e.Write(sent) }()
	for rest := sent; len(rest) > 0; meanwhile = nil {
		_, frame, err := e.Next(Soon(t))
		require.NoError(t, err)
		require.Nil(t, frame.GetExit())
		require.True(t, bytes.HasPrefix(rest, frame.GetStdout()), "other bytes at %d", size-len(rest))
		if rest = rest[len(frame.GetStdout()):]; meanwhile != nil {
			meanwhile()
		}
	}
}

func TestResume_LosesNothing(t *testing.T) {
	LongBubble(t, nil, func(t *testing.T, c *Cluster) {
		a := joinExecHost(t, c, "a", "resume")
		c.LiveGang(t, c.Client(), "w", 1, 1, nil)
		c.Network.SetDelay(time.Millisecond)
		e := startExec(t, c.ClientAt("laptop"), execOf("w", 0, "cat"))
		for i, fault := range []func(){
			c.ReplaceLeader,
			func() { c.Network.Reset("laptop") },
			func() { c.Network.Reset("a") },
			func() { defer unplug(c)(); time.Sleep(45 * time.Second) },
			func() { c.Network.Isolate(c.Leader().Address) },
		} {
			var struck time.Time
			requireEcho(t, e, 300_000+i, func() { fault(); struck = time.Now() })
			require.Less(t, time.Since(struck), 9*time.Second, "fault %d has waited for a dead connection", i)
		}
		require.NoError(t, e.CloseInput())
		time.Sleep(2500 * time.Microsecond) // the exit is under way
		c.Network.Reset("laptop")
		results, err := readExec(t, e)
		require.NoError(t, err)
		require.Equal(t, map[uint32]execResult{0: {}}, results)
		require.EqualValues(t, 1, a.started.Load())
		require.Len(t, execEvents(t, c.Client(), "w"), 1)
	})
}

func TestResume_StartsEachCommandOnce(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl, a := c.ClientAt("laptop"), joinExecHost(t, c, "a", "resume")
		c.LiveGang(t, cl, "w", 4, 4, nil)
		c.Network.SetDelay(time.Millisecond)
		for moment := range 40 {
			e := startExec(t, cl, execOfAll("w", 2, "ls"))
			time.AfterFunc(time.Duration(moment/2)*time.Millisecond, func() { c.Network.Reset([]string{"laptop", "a"}[moment%2]) })
			results, err := readExec(t, e)
			require.NoError(t, err)
			for rank := range uint32(4) {
				require.Equal(t, fmt.Sprint("rank ", rank), results[rank].Stdout, "at %d: %v", moment, results)
			}
			time.Sleep(time.Second)
			require.EqualValues(t, 4, a.started.Swap(0), "at %d", moment)
		}
	})
}

func TestResume_HowCommandsEnd(t *testing.T) {
	for name, row := range map[string]struct {
		end         func(*testing.T, *Cluster, *client.Exec)
		least, most time.Duration
	}{
		"closed": {func(_ *testing.T, _ *Cluster, e *client.Exec) { e.Close() }, 0, 100 * time.Millisecond},
		"killed": {func(_ *testing.T, c *Cluster, _ *client.Exec) { c.Network.Kill("laptop") }, 0, 2 * time.Second},
		"away":   {func(_ *testing.T, c *Cluster, _ *client.Exec) { unplug(c) }, time.Minute, 80 * time.Second},
		"closed in a gap": {func(_ *testing.T, c *Cluster, e *client.Exec) {
			defer unplug(c)()
			time.Sleep(20 * time.Second)
			e.Close()
		}, 0, 5 * time.Second},
		"revoked in a gap": {func(t *testing.T, c *Cluster, _ *client.Exec) {
			unplug(c)
			time.Sleep(20 * time.Second)
			require.NoError(t, call(t, c.Conn(c.Leader()), &musterv1.RevokeRequest{Name: "ann"}))
		}, 0, 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			OneNode(t, nil, func(t *testing.T, c *Cluster) {
				a := joinExecHost(t, c, "a", "resume")
				c.LiveGang(t, c.Client(), "w", 1, 1, nil)
				e := startExec(t, c.ClientAs(c.Identity("ann", Operator, ""), "laptop"), execOf("w", 0, "sleep"))
				a.awaitRunning(c, 1)
				row.end(t, c, e)
				if time.Sleep(row.least); row.least > 0 {
					require.EqualValues(t, 1, a.running.Load())
				}
				time.Sleep(row.most - row.least)
				require.Zero(t, a.running.Load())
				time.Sleep(time.Minute)
				_, _, err := e.Next(Soon(t))
				require.Error(t, err)
				require.NotErrorIs(t, err, io.EOF)
				require.NotErrorIs(t, err, context.DeadlineExceeded)
			})
		})
	}
}

func TestResume_CommandsWithoutACallerCount(t *testing.T) {
	LongBubble(t, nil, func(t *testing.T, c *Cluster) {
		a, ann := joinExecHost(t, c, "a", "resume"), c.Identity("ann", Operator, "")
		c.LiveGang(t, c.Client(), "w", 8, 8, nil)
		laptop := c.ClientAs(ann, "laptop")
		for range 16 {
			startExec(t, laptop, execOfAll("w", 0, "sleep"))
		}
		a.awaitRunning(c, 128)
		mend := unplug(c)
		c.ReplaceLeader()
		time.Sleep(5 * time.Second)
		_, err := c.ClientAs(ann, "desk").Cluster().Exec(Soon(t), execOf("w", 0, "ls"))
		require.ErrorContains(t, err, "you are running 128 commands")
		mend()
		time.Sleep(time.Minute)
		require.EqualValues(t, 128, a.running.Load(), "they resume at the limit")
	})
}

// After a gap, hosts keep commands whose key the caller never got, or whose exit it has consumed.
func TestResume_LeftoversTakeNoPlaces(t *testing.T) {
	for _, consumed := range []bool{false, true} {
		t.Run(fmt.Sprint("consumed ", consumed), func(t *testing.T) {
			LongBubble(t, nil, func(t *testing.T, c *Cluster) {
				const parallel, ranks = client.MaxExecParallel, client.MaxExecParallel + 8
				c.Network.SetUnbounded()
				for i := range ranks / 8 {
					joinExecHost(t, c, fmt.Sprint("h", i), "resume")
				}
				cl := c.ClientAt("laptop")
				c.LiveGang(t, cl, "w", ranks, 8, nil)
				c.Network.SetDelay(time.Millisecond)
				e, exits := startExec(t, cl, execOfAll("w", parallel, "ls")), 0
				readExits := func(n int) {
					for exits < n {
						_, frame, err := e.Next(Soon(t))
						require.NoError(t, err)
						if require.Empty(t, frame.GetExit().GetFailure()); frame.GetExit() != nil {
							exits++
						}
					}
				}
				if consumed {
					time.Sleep(time.Second)
				}
				mend := unplug(c)
				if time.Sleep(time.Second); consumed {
					readExits(parallel)
				}
				c.ReplaceLeader()
				time.Sleep(5 * time.Second)
				c.Network.Reset("laptop") // what was under way is lost
				mend()
				began := time.Now()
				readExits(ranks)
				require.Less(t, time.Since(began), 15*time.Second)
				e.Close()
				require.Len(t, runExec(t, cl, execOfAll("w", parallel, "ls")), ranks)
			})
		})
	}
}

func TestResume_OutputOutlastsItsWorld(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl, a := c.ClientAt("laptop"), joinExecHost(t, c, "a", "resume")
		c.LiveGang(t, cl, "w", 3, 3, nil)
		one, all := startExec(t, cl, execOf("w", 1, "late")), startExec(t, cl, execOfAll("w", 2, "late"))
		a.awaitRunning(c, 3)
		mend := unplug(c)
		time.Sleep(30 * time.Second)
		for rank := range uint32(3) {
			a.Run(rank).Exited(&musterv1.Exit{})
		}
		c.AwaitStatus("w", musterv1.Status_STATUS_COMPLETED)
		mend()
		late := execResult{Stdout: "late", Code: 7}
		for e, want := range map[*client.Exec]map[uint32]execResult{
			one: {1: late}, all: {0: late, 1: late, 2: {Aborted: true, Failure: "job w has ended; see 'muster logs w'"}},
		} {
			results, err := readExec(t, e)
			require.NoError(t, err)
			require.Equal(t, want, results)
		}
	})
}

func TestResume_AHostCostsOnlyItsRanks(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl, a, b := c.Client(), joinExecHost(t, c, "a", "resume"), joinExecHost(t, c, "b", "resume")
		c.LiveGang(t, cl, "w", 10, 5, nil)
		running := startExec(t, cl, execOfAll("w", 0, "late"))
		b.awaitRunning(c, 5)
		c.Network.Isolate("b")
		next := startExec(t, cl, execOfAll("w", 0, "ls"))
		time.Sleep(30 * time.Second)
		for _, e := range []*client.Exec{running, next} {
			results, err := readExec(t, e)
			require.NoError(t, err)
			lost := 0
			for _, r := range results {
				if require.Equal(t, r.Aborted, r.Stdout == ""); r.Aborted {
					require.Contains(t, r.Failure, "its host b ")
					lost++
				}
			}
			require.Equal(t, []int{10, 5}, []int{len(results), lost})
		}
		require.EqualValues(t, 10, a.started.Load())
	})
}

// rawExec starts a command without the SDK, and returns its call and the request that resumes it.
func rawExec(t *testing.T, c *Cluster, as client.Config, q *musterv1.ExecStart) (musterv1grpc.SystemService_ExecClient, *musterv1.ExecStart) {
	stream, err := musterv1grpc.NewSystemServiceClient(c.ConnAs(as, c.Leader())).Exec(t.Context())
	require.NoError(t, err)
	q.Resumable = true
	require.NoError(t, stream.Send(execRequest(q)))
	again := execOf(q.World, q.Rank, "ls")
	again.Resume = &musterv1.ExecResume{NextRank: q.Rank + 1}
	for {
		r, err := stream.Recv()
		require.NoError(t, err)
		if again.Resume.Generation += r.Generation; r.GetOutput() != nil {
			return stream, nil
		}
		if len(r.GetTicket().GetKey()) > 0 {
			again.Resume.Open = append(again.Resume.Open, r.GetTicket())
			require.NoError(t, stream.Send(execSegment(&musterv1.ExecSegment{Rank: q.Rank})))
			return stream, again
		}
	}
}

func execSegment(s *musterv1.ExecSegment) *musterv1.ExecRequest {
	return &musterv1.ExecRequest{Body: &musterv1.ExecRequest_Segment{Segment: s}}
}

func TestResume_OnlyForTheIdentityThatBegan(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		const user = musterv1.Grant_ROLE_USER
		a, ann := joinExecHost(t, c, "a", "resume"), c.Identity("ann", user, "red")
		CreateGang(t, c.ClientAs(ann, "ann"), "w", 1, 1, nil)
		c.AwaitStatus("w", Live)
		_, resume := rawExec(t, c, ann, execOf("w", 0, "sleep"))
		refused := func(as client.Config, want musterv1.Reason) {
			t.Helper()
			enter := execOf("w", 0, "ls")
			enter.Resumable = true
			for _, q := range []*musterv1.ExecStart{enter, resume} {
				require.Equal(t, want, Reason(execCall(execRequest(q))(Soon(t), c.ConnAs(as, c.Leader()))))
			}
		}
		refused(c.Identity("bob", user, "red"), notAllowed)
		refused(c.Identity("eve", Operator, "blue"), notFound)
		refused(a.Pass(0), notAllowed)
		refused(c.Identity("boss", Operator, "red"), notAllowed)
		_, resumed := rawExec(t, c, c.Identity("adam", Operator, ""), resume)
		require.Nil(t, resumed, "an administrator may enter, but has no use for the key")
		_, resumed = rawExec(t, c, ann, resume)
		require.NotNil(t, resumed)
		a.awaitRunning(c, 1)

		require.NoError(t, call(t, c.Conn(c.Leader()), &musterv1.RevokeRequest{Name: "ann"}))
		time.Sleep(500 * time.Millisecond) // the node polls for changes of access
		require.Zero(t, a.running.Load())
		refused(ann, musterv1.Reason_REASON_UNKNOWN_CALLER)
		require.EqualValues(t, 1, a.started.Load())
	})
}

func TestResume_DoesNotWaitForTheFormerCall(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		joinExecHost(t, c, "a", "resume")
		c.LiveGang(t, c.Client(), "w", 1, 1, nil)
		ann := c.Identity("ann", Operator, "")
		former, resume := rawExec(t, c, ann, execOf("w", 0, "flood"))
		for consumed := uint64(32 << 10); consumed < 4<<20; consumed *= 2 { // it reads nothing, so the leader's send blocks
			time.Sleep(10 * time.Millisecond)
			require.NoError(t, former.Send(execSegment(&musterv1.ExecSegment{Consumed: consumed})))
		}
		time.Sleep(10 * time.Millisecond)
		began := time.Now()
		next, _ := rawExec(t, c, ann, resume)
		r, err := next.Recv()
		require.NoError(t, err)
		require.NotEmpty(t, r.GetSegment().GetData())
		require.Less(t, time.Since(began), time.Second)
	})
}

func TestResume_RefusesBadInput(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		a, ann := joinExecHost(t, c, "a", "resume"), c.Identity("ann", Operator, "")
		c.LiveGang(t, c.Client(), "w", 1, 1, nil)
		twice := execOfAll("w", 0, "ls")
		twice.Resume = &musterv1.ExecResume{Generation: 1, NextRank: 1, Open: []*musterv1.ExecTicket{{}, {}}}
		malformed("a rank twice", execCall(execRequest(twice)), "start.resume.open", "ascend").check(t, c.Conn(c.Leader()))
		malformed("a segment first", execCall(execSegment(&musterv1.ExecSegment{})), "segment", "ticket").check(t, c.Conn(c.Leader()))
		data := make([]byte, 960<<10)
		for name, segment := range map[string]func(i int) *musterv1.ExecSegment{
			"too large":         func(int) *musterv1.ExecSegment { return &musterv1.ExecSegment{Data: append(data, 0)} },
			"consumes too much": func(int) *musterv1.ExecSegment { return &musterv1.ExecSegment{Consumed: 1 << 63} },
			"beyond its window": func(i int) *musterv1.ExecSegment {
				return &musterv1.ExecSegment{Offset: uint64(i * len(data)), Data: data}
			},
		} {
			stream, _ := rawExec(t, c, ann, execOf("w", 0, "sleep"))
			a.awaitRunning(c, 1)
			for i := 0; i < 10 && stream.Send(execSegment(segment(i))) == nil; i++ {
			}
			time.Sleep(time.Second)
			require.Zero(t, a.running.Load(), name)
		}
	})
}

// In virtual time only round trips count, so the rate is that of the windows.
func TestResume_WindowsGrowAndAreShared(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		c.Network.SetUnbounded()
		cl, a := c.ClientAt("laptop"), joinExecHost(t, c, "a", "resume")
		c.LiveGang(t, cl, "w", 8, 8, nil)
		mend := c.Network.ImpairBoth(raftnodetest.Fault{From: "laptop", Delay: 25 * time.Millisecond})
		e := startExec(t, cl, execOf("w", 0, "cat"))
		requireEcho(t, e, 4<<20, nil)
		var began time.Time
		requireEcho(t, e, 100e6/8, func() { began = time.Now() })
		require.Less(t, time.Since(began), time.Second, "100 Mbit in each direction")
		mend()

		e, read := startExec(t, cl, execOfAll("w", 0, "flood")), 0
		a.awaitRunning(c, 9)
		for read < 16<<20 {
			_, frame, err := e.Next(Soon(t))
			require.NoError(t, err)
			read += len(frame.GetStdout())
		}
		time.Sleep(2 * time.Minute)
		require.Less(t, int(a.written.Load())-read, 9<<20, "a reader that stops has at most all windows waiting")
		require.EqualValues(t, 9, a.running.Load())
	})
}
