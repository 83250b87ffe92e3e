package inprocess

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// execWindowBytes is the most that may be in flight in one direction.
const execWindowBytes = 8 * 16 << 10

func TestExec_RunsBesideRanksAndIsRecorded(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		a, b := joinExecHost(t, c, "a"), joinExecHost(t, c, "b")
		ann := c.ClientAs(c.Identity("ann", Operator, "red"), "ann")
		CreateGang(t, ann, "w", 6, 3, nil)
		c.AwaitStatus("w", Live)
		require.Equal(t, map[uint32]execResult{4: {Stdout: "rank 4", Stderr: "by ann", Code: 4}},
			runExec(t, ann, execOf("w", 4, "curl", "--password", "hunter2")))

		text := strings.Repeat("0123456789", 60_000) // several windows
		e := startExec(t, ann, execOf("w", 0, "cat"))
		go func() {
			_, _ = e.Write([]byte(text))
			_ = e.CloseInput()
		}()
		results, err := readExec(t, e)
		require.NoError(t, err)
		require.True(t, results[0] == execResult{Stdout: text})

		a.Run(1).Exited(&musterv1.Exit{})
		c.Eventually("the end of rank 1", func() bool { return c.Health("w", 1) == musterv1.Health_HEALTH_COMPLETED })
		all := execOf("w", 0, "KEY=hunter2 run", "now")
		all.All, all.Parallel = true, 2
		before := a.started.Load() + b.started.Load()
		e = startExec(t, ann, all)
		time.Sleep(time.Second)
		require.Equal(t, before+2, a.started.Load()+b.started.Load(), "no further command starts while the caller does not read")
		results, err = readExec(t, e)
		require.NoError(t, err)
		require.Len(t, results, 5)
		for _, rank := range []uint32{0, 2, 3, 4, 5} {
			require.Equal(t, execResult{Stdout: fmt.Sprint("rank ", rank), Stderr: "by ann", Code: rank}, results[rank])
		}
		require.Equal(t, []string{`ann: "curl" with 2 arguments`, `ann: "cat"`, `ann: "KEY=..." with 1 argument, beside all ranks`},
			execEvents(t, ann, "w"))
		require.NotContains(t, string(saved(t, c)), "hunter2")
	})
}

func TestExec_RefusesAtOnce(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl, a := c.Client(), joinExecHost(t, c, "a")
		a.Start = func(r *client.Rank) bool { return r.Order.Proc.Rank != 2 }
		CreateGang(t, cl, "w", 3, 3, nil)
		c.LiveGang(t, cl, "ended", 1, 1, nil)
		a.Run(0).Exited(&musterv1.Exit{})
		a.Run(1).Exited(&musterv1.Exit{})
		c.AwaitStatus("ended", musterv1.Status_STATUS_COMPLETED)
		NewAgent("old").Join(t, c, "b")
		c.LiveGang(t, cl, "old", 8, 8, nil)
		CreateGang(t, cl, "waits", 9, 9, nil)
		CreateWorld(t, cl, "members", 1)
		for says, q := range map[string]*musterv1.ExecStart{
			"there is no job none":                          execOf("none", 0, "ls"),
			"job ended has ended":                           execOf("ended", 0, "ls"),
			"job w has no rank 3":                           execOf("w", 3, "ls"),
			"rank 1 of job w: it has ended":                 execOf("w", 1, "ls"),
			"rank 2 of job w: it has not started yet":       execOf("w", 2, "ls"),
			"job waits has no hosts now":                    execOf("waits", 0, "ls"),
			"no host runs world members: it has no program": execOf("members", 0, "ls"),
			"its host b refuses exec":                       execOf("old", 0, "ls"),
		} {
			began := time.Now()
			_, err := cl.Cluster().Exec(Soon(t), q)
			require.ErrorContains(t, err, says)
			require.False(t, client.OutcomeUnknown(err))
			require.Less(t, time.Since(began), time.Second)
		}
		require.Empty(t, execEvents(t, cl, "w"))

		results := runExec(t, cl, &musterv1.ExecStart{World: "w", All: true, Command: [][]byte{[]byte("ls")}})
		require.Equal(t, "rank 0", results[0].Stdout)
		require.Equal(t, execResult{Aborted: true, Failure: "it has not started yet; try again in a moment"}, results[2])
		require.EqualValues(t, 1, a.started.Load())
	})
}

func TestExec_OnlyForOwnersAndAdministrators(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		const user = musterv1.Grant_ROLE_USER
		a := joinExecHost(t, c, "a")
		as := func(name string, role musterv1.Grant_Role, team string) *client.Client {
			return c.ClientAs(c.Identity(name, role, team), name)
		}
		ann, boss := as("ann", user, "red"), as("boss", Operator, "red")
		CreateGang(t, ann, "private", 1, 1, func(q *musterv1.UpsertWorldRequest) {
			q.Spec.Environment = &musterv1.Environment{Variables: []byte("KEY=hunter2\x00")}
		})
		c.AwaitStatus("private", Live)
		CreateGang(t, ann, "plain", 1, 1, nil)
		c.AwaitStatus("plain", Live)
		for name, row := range map[string]struct {
			caller         *client.Client
			plain, private musterv1.Reason
		}{
			"the owner":               {ann, 0, 0},
			"an operator of the team": {boss, notAllowed, notAllowed},
			"root":                    {c.Client(), 0, notAllowed},
			"a user of the team":      {as("bob", user, "red"), notAllowed, notAllowed},
			"a reader":                {as("rita", Reader, ""), notAllowed, notAllowed},
			"a host":                  {as("gpu", HostRole, ""), notAllowed, notAllowed},
			"the pass of the rank":    {c.ClientAs(a.Pass(0), "a"), notAllowed, notAllowed},
			"another team's operator": {as("eve", Operator, "blue"), notFound, notFound},
		} {
			for world, want := range map[string]musterv1.Reason{"plain": row.plain, "private": row.private} {
				e, err := row.caller.Cluster().Exec(Soon(t), execOf(world, 0, "ls"))
				if err == nil {
					_, err = readExec(t, e)
				}
				require.Equal(t, want, client.RefusalOf(err).GetReason(), "%s in %s: %v", name, world, err)
			}
		}
		require.EqualValues(t, 3, a.started.Load())

		e := startExec(t, as("adam", Operator, ""), execOf("plain", 0, "sleep"))
		a.awaitRunning(c, 1)
		require.NoError(t, call(t, c.Conn(c.Leader()), &musterv1.RevokeRequest{Name: "adam"}))
		_, err := readExec(t, e)
		require.ErrorContains(t, err, "adam was revoked")
		a.awaitRunning(c, 0)
	})
}

func TestExec_ASideThatDoesNotReadBlocksOnlyItself(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl, a := c.Client(), joinExecHost(t, c, "a")
		c.LiveGang(t, cl, "w", 1, 1, nil)
		incarnation := a.Member.Incarnation()
		unread, deaf := startExec(t, cl, execOf("w", 0, "flood")), startExec(t, cl, execOf("w", 0, "sleep"))
		var sent atomic.Int64
		go func() {
			for data := make([]byte, 16<<10); ; sent.Add(int64(len(data))) {
				if _, err := deaf.Write(data); err != nil {
					return
				}
			}
		}()
		time.Sleep(time.Minute) // longer than the lease, and than servers wait for readers
		require.EqualValues(t, execWindowBytes, a.written.Load())
		require.EqualValues(t, execWindowBytes, sent.Load())

		began := time.Now()
		require.Equal(t, "rank 0", runExec(t, cl, execOf("w", 0, "ls"))[0].Stdout)
		c.LiveGang(t, cl, "next", 1, 1, nil)
		require.Less(t, time.Since(began), time.Second)
		require.Equal(t, incarnation, a.Member.Incarnation())

		for range 20 {
			_, frame, err := unread.Next(Soon(t))
			require.NoError(t, err)
			require.Len(t, frame.GetStdout(), 16<<10)
		}
		unread.Close()
		deaf.Close()
		a.awaitRunning(c, 0)
	})
}

func TestExec_HasLimitsForCallersAndHosts(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl, a := c.Client(), joinExecHost(t, c, "a")
		c.LiveGang(t, cl, "w", 8, 8, nil)
		all := execOf("w", 0, "sleep")
		all.All = true
		var last *client.Exec
		for range 16 {
			last = startExec(t, cl, all)
		}
		_, err := cl.Cluster().Exec(Soon(t), execOf("w", 0, "ls"))
		require.ErrorContains(t, err, "you are running 128 commands")
		a.awaitRunning(c, 128)

		ann := c.ClientAs(c.Identity("ann", Operator, ""), "ann")
		for range 12 {
			startExec(t, ann, all)
		}
		a.awaitRunning(c, 128+96)
		const refusal = "you have your share of the commands on its host (96 of 256): end an exec"
		require.Contains(t, runExec(t, ann, execOf("w", 0, "ls"))[0].Failure, refusal)
		bob := c.ClientAs(c.Identity("bob", Operator, ""), "bob")
		require.Equal(t, "rank 0", runExec(t, bob, execOf("w", 0, "ls"))[0].Stdout)
		last.Close()
		a.awaitRunning(c, 120+96)
		require.Equal(t, "rank 0", runExec(t, ann, execOf("w", 0, "ls"))[0].Stdout)
	})
}

func TestExec_EndsWithCallerHostAndLeader(t *testing.T) {
	LongBubble(t, nil, func(t *testing.T, c *Cluster) {
		cl, a := c.Client(), joinExecHost(t, c, "a")
		c.LiveGang(t, cl, "w", 1, 1, nil)
		start := func(cl *client.Client) *client.Exec {
			e := startExec(t, cl, execOf("w", 0, "sleep"))
			a.awaitRunning(c, 1)
			return e
		}
		ends := func(e *client.Exec, says string) {
			t.Helper()
			results, err := readExec(t, e)
			require.Regexp(t, says, fmt.Sprint(err, results[0].Failure))
			a.awaitRunning(c, 0)
		}
		e := start(c.ClientAt("laptop"))
		c.Network.Isolate("laptop")
		ends(e, "the connection to the leader was lost")
		c.Heal()

		e = start(cl)
		_, err := cl.Cluster().TransferLeader(Soon(t), &musterv1.TransferLeaderRequest{})
		require.NoError(t, err)
		ends(e, "the leader has changed")

		e = start(cl)
		c.Kill(c.Leader())
		ends(e, "the connection to the leader was lost|the leader has changed")

		e = start(cl)
		c.Network.Isolate("a")
		ends(e, "has ended with the session of host a")
		c.Heal()
		time.Sleep(5 * time.Second)
		require.EqualValues(t, 4, a.started.Load(), "no command runs twice")
	})
}
