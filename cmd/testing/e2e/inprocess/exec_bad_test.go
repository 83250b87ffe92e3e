package inprocess

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
)

// execCall sends messages to Exec, and returns the error that the call ends with.
func execCall(messages ...*musterv1.ExecRequest) func(context.Context, grpc.ClientConnInterface) error {
	return func(ctx context.Context, conn grpc.ClientConnInterface) error {
		stream, err := musterv1grpc.NewSystemServiceClient(conn).Exec(ctx)
		for i := 0; err == nil && i < len(messages) && stream.Send(messages[i]) == nil; i++ {
		}
		for err == nil {
			_, err = stream.Recv()
		}
		return err
	}
}

func execRequest(q *musterv1.ExecStart) *musterv1.ExecRequest {
	return &musterv1.ExecRequest{Body: &musterv1.ExecRequest_Start{Start: q}}
}

func execInput(bytes int) *musterv1.ExecRequest {
	input := &musterv1.ExecInput{Body: &musterv1.ExecInput_Stdin{Stdin: make([]byte, bytes)}}
	return &musterv1.ExecRequest{Body: &musterv1.ExecRequest_Input{Input: input}}
}

func execReport(id uint64, output *musterv1.ExecOutput) *musterv1.SessionRequest {
	r := &musterv1.ExecReport{Id: id, Body: &musterv1.ExecReport_Credit{Credit: true}}
	if output != nil {
		r.Body = &musterv1.ExecReport_Output{Output: output}
	}
	return &musterv1.SessionRequest{Body: &musterv1.SessionRequest_Exec{Exec: r}}
}

func stdoutOf(text string) *musterv1.ExecOutput {
	return &musterv1.ExecOutput{Body: &musterv1.ExecOutput_Stdout{Stdout: []byte(text)}}
}

// refusesExec checks that the leader refuses an exec into the world "ours", and that a follower
// names the leader.
func (s *scene) refusesExec(as client.Config, want musterv1.Reason) {
	s.t.Helper()
	if s.target != s.Leader() {
		want = musterv1.Reason_REASON_NOT_LEADER
	}
	conn := s.ConnAs(as, s.target)
	defer conn.Close()
	require.Equal(s.t, want, Reason(execCall(execOurs)(Soon(s.t), conn)))
}

// malformedExecs are refused whatever worlds there are.
func malformedExecs() []badCall {
	start := func(change func(*musterv1.ExecStart)) func(context.Context, grpc.ClientConnInterface) error {
		q := execOf("old", 0, "ls")
		change(q)
		return execCall(execRequest(q))
	}
	type execStart = musterv1.ExecStart
	return []badCall{
		malformed("an empty exec", execCall(&musterv1.ExecRequest{}), "body", "no field that this version recognizes"),
		malformed("input before the start", execCall(execInput(1)), "start", "first message"),
		malformed("exec in no world", start(func(q *execStart) { q.World = "" }), "start.world", "1 to 63 runes"),
		malformed("exec in rank 2^24", start(func(q *execStart) { q.Rank = 1 << 24 }), "start.rank", "below 16777216"),
		malformed("exec of nothing", start(func(q *execStart) { q.Command = nil }), "start.command", "is empty"),
		malformed("exec of an empty name", start(func(q *execStart) { q.Command[0] = nil }), "start.command", "is empty"),
		malformed("exec of a byte 0", start(func(q *execStart) { q.Command[0][1] = 0 }), "start.command", "NUL byte"),
		malformed("exec of a megabyte", start(func(q *execStart) { q.Command[0] = []byte(strings.Repeat("p", 1<<20)) }),
			"start", "at most 65536"),
		malformed("129 execs at a time", start(func(q *execStart) { q.All, q.Parallel = true, 129 }), "start.parallel", "at most 128"),
		malformed("a terminal for all ranks", start(func(q *execStart) { q.All, q.Terminal = true, &musterv1.ExecTerminal{} }),
			"start.all", "cannot be combined"),
		malformed("SSH with a command", start(func(q *execStart) { q.Ssh = true }), "start.ssh", "cannot be combined"),
		malformed("a launch in all ranks", start(func(q *execStart) { q.All, q.Launch = true, "1" }), "start.launch", "cannot be combined"),
		malformed("a long launch", start(func(q *execStart) { q.Launch = strings.Repeat("1", 257) }), "start.launch", "256"),
		malformed("a huge terminal", start(func(q *execStart) { q.Terminal = &musterv1.ExecTerminal{Size: &musterv1.WindowSize{Rows: 1 << 16}} }),
			"start.terminal.size.rows", "at most 65535"),
	}
}

func TestExec_EndsACallerThatBreaksTheRules(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		a := joinExecHost(t, c, "a")
		c.LiveGang(t, c.Client(), "w", 1, 1, nil)
		sleep, all := execRequest(execOf("w", 0, "sleep")), execRequest(execOf("w", 0, "sleep"))
		all.GetStart().All = true
		credit := &musterv1.ExecRequest{Body: &musterv1.ExecRequest_CreditForRank{}}
		inputs := func(n int) []*musterv1.ExecRequest {
			return append([]*musterv1.ExecRequest{sleep}, slices.Repeat([]*musterv1.ExecRequest{execInput(1)}, n)...)
		}
		for _, bad := range []badCall{
			malformed("no message", execCall(), "start", "none has arrived"),
			malformed("two starts", execCall(sleep, sleep), "start", "only once"),
			malformed("a large frame", execCall(sleep, execInput(16<<10+1)), "input.stdin", "at most 16384"),
			malformed("input for all ranks", execCall(all, execInput(1)), "input", "does not accept input"),
			malformed("a credit without a frame", execCall(sleep, credit), "credit", "without a frame"),
			malformed("a frame without credit", execCall(inputs(9)...), "credit", "without credit"),
			malformed("many of them", execCall(inputs(1000)...), "credit", "without credit"),
		} {
			bad.check(t, c.Conn(c.Leader()))
			time.Sleep(100 * time.Millisecond)
			require.Zero(t, a.running.Load(), bad.name)
		}
	})
}

func TestExec_AHostReachesOnlyItsOwnCommands(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl, a := c.Client(), joinExecHost(t, c, "a")
		c.LiveGang(t, cl, "ours", 8, 8, nil)
		b := joinExecHost(t, c, "b")
		c.LiveGang(t, cl, "theirs", 1, 1, nil)
		order := b.Run(0).Number
		ours := startExec(t, cl, execOf("ours", 0, "cat"))
		a.awaitRunning(c, 1)

		// From here on this session speaks for host b.
		session, err := musterv1grpc.NewMemberServiceClient(c.Conn(c.Leader())).Session(Soon(t))
		require.NoError(t, err)
		hello, proc := helloOf(b.Member.Proc()), b.Member.Proc()
		member := hello.GetHello().Members[0]
		member.Nonce, member.HighestOrder, member.Held, member.Features = c.NonceOf(proc), order, []uint64{order}, b.Offer.Features
		hello.GetHello().Epoch, _, _ = c.Leader().Node.System().Leading()
		send := func(messages ...*musterv1.SessionRequest) {
			for _, m := range messages {
				require.NoError(t, session.Send(m))
			}
		}
		next := func() (o *musterv1.ExecOrder) {
			for o == nil {
				r, err := session.Recv()
				require.NoError(t, err)
				o = r.GetExec()
			}
			return o
		}
		send(hello)
		for id := range uint64(4) {
			send(execReport(id, stdoutOf("forged")), execReport(id, nil), execReport(id, &musterv1.ExecOutput{Body: &musterv1.ExecOutput_Exit{}}))
		}
		time.Sleep(100 * time.Millisecond)

		for _, output := range []*musterv1.ExecOutput{stdoutOf("x"), nil} { // frames without credit, and credits without frames
			theirs := startExec(t, cl, execOf("theirs", 0, "ls"))
			send(slices.Repeat([]*musterv1.SessionRequest{execReport(next().Id, output)}, 100)...)
			require.True(t, next().GetCancel())
			results, err := readExec(t, theirs)
			require.NoError(t, err)
			require.LessOrEqual(t, len(results[0].Stdout), 8)
			require.Equal(t, "host b has broken the rules of flow control", results[0].Failure)
		}
		send(execReport(1, stdoutOf(strings.Repeat("x", 16<<10+1))))
		_, err = receive(session, time.Second)
		require.ErrorContains(t, err, "exec.output: 16385 bytes")

		_, _ = ours.Write([]byte("true"))
		require.NoError(t, ours.CloseInput())
		results, err := readExec(t, ours)
		require.NoError(t, err)
		require.Equal(t, map[uint32]execResult{0: {Stdout: "true"}}, results)
	})
}
