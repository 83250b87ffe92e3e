package inprocess

import (
	"bytes"
	"context"
	"crypto/sha256"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protodelim"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Each stream copies alone before it stalls, so the leader would give it the largest window.
func TestBudget_StalledStreamsHoldLessAndLess(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		c.Network.SetUnbounded()
		a, cl := joinExecHost(t, c, "a", "resume"), c.Client()
		c.LiveGang(t, cl, "w", 1, 1, nil)
		data := make([]byte, 16<<10)
		stall := func(cl *client.Client) (inFlight int64) {
			e := startExec(t, cl, execOf("w", 0, "cat"))
			var written atomic.Int64
			go func() {
				for _, err := e.Write(data); err == nil; _, err = e.Write(data) {
					written.Add(int64(len(data)))
				}
			}()
			var read int64
			for read < 4<<20 {
				_, frame, err := e.Next(Soon(t))
				require.NoError(t, err)
				read += int64(len(frame.GetStdout()))
			}
			time.Sleep(3 * time.Second)
			return written.Load() - read
		}
		require.Greater(t, stall(cl), int64(7<<20), "both directions of a single stream have the largest window")
		stall(cl)
		require.Less(t, stall(cl), int64(3<<20))
		require.Greater(t, stall(c.ClientAs(c.Identity("ann", Operator, ""), "ann")), int64(7<<20), "a colleague is not slowed")
		require.EqualValues(t, 4, a.running.Load())
	})
}

// summingHost runs commands that begin to read when they may, and report the hash of their input.
type summingHost struct {
	*Agent
	mayRead chan struct{}
	sums    chan []byte
}

func (h *summingHost) Exec(ctx context.Context, c *client.Command) *musterv1.ExecExit {
	select {
	case <-h.mayRead:
	case <-ctx.Done():
	}
	sum := sha256.New()
	for frame, err := c.Input(); err == nil && !frame.GetEnd(); frame, err = c.Input() {
		sum.Write(frame.GetStdin())
	}
	h.sums <- sum.Sum(nil)
	return &musterv1.ExecExit{}
}

// These callers ignore the host's window, as all do under a leader of v1.2.0.
func TestBudget_InputBeyondItIsRequestedAgain(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		const streams, size = 6, 7 << 20
		c.Network.SetUnbounded()
		h := &summingHost{NewAgent(), make(chan struct{}), make(chan []byte, streams)}
		h.Offer.Features = []string{"environment", "exec", "resume", "unprivileged"}
		cfg := h.Config("a")
		cfg.Host = h
		h.Member = JoinWith(t, c.ClientAt("a"), cfg)
		c.LiveGang(t, c.Client(), "w", 1, 1, nil)

		data := make([]byte, size)
		_, _ = rand.NewChaCha8([32]byte{}).Read(data)
		var input bytes.Buffer
		for frame := range slices.Chunk(data, 16<<10) {
			_, _ = protodelim.MarshalTo(&input, &musterv1.ExecInput{Body: &musterv1.ExecInput_Stdin{Stdin: frame}})
		}
		_, _ = protodelim.MarshalTo(&input, &musterv1.ExecInput{Body: &musterv1.ExecInput_End{End: true}})
		ann := c.Identity("ann", Operator, "")
		var resends atomic.Int64
		for range streams {
			stream, _ := rawExec(t, c, ann, execOf("w", 0, "sum"))
			sendFrom := func(offset uint64) {
				for part := range slices.Chunk(input.Bytes()[offset:], 512<<10) {
					_ = stream.Send(execSegment(&musterv1.ExecSegment{Offset: offset, Data: part})) // the sums show a failure
					offset += uint64(len(part))
				}
			}
			sendFrom(0)
			time.Sleep(time.Second)
			go func() {
				var consumed uint64
				for r, err := stream.Recv(); err == nil; r, err = stream.Recv() {
					consumed = max(consumed, r.GetSegment().GetConsumed())
					if r.GetTicket() != nil {
						resends.Add(1)
						sendFrom(consumed)
					}
				}
			}()
		}
		require.Zero(t, resends.Load(), "nothing is requested while nobody reads")
		close(h.mayRead)
		time.Sleep(5 * time.Second)
		require.Len(t, h.sums, streams)
		want := sha256.Sum256(data)
		for range streams {
			require.Equal(t, want[:], <-h.sums)
		}
		require.Positive(t, resends.Load(), "the host has kept more than the owner's share")
	})
}
