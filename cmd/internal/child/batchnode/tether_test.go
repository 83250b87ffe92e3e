package batchnode

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// crashingAgent is a Tunnel to a head. It dies after some bytes, and loses those that it holds.
type crashingAgent struct {
	net.Conn
	head    *guests
	visits  chan io.ReadWriteCloser
	crashes int64
}

func (a crashingAgent) Err() error { return io.ErrUnexpectedEOF }

func (a crashingAgent) Reopen(ctx context.Context) (Tunnel, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	caller, left := net.Pipe()
	right, head := net.Pipe()
	a.Conn = caller
	a.crashes++
	pass := func(to, from net.Conn) {
		_, _ = io.CopyN(to, from, a.crashes*a.crashes*a.crashes) // at first within the resumption
		_, _ = from.Read(make([]byte, 1000))
		_, _ = to.Close(), from.Close()
	}
	go pass(left, right)
	go pass(right, left)
	go func() {
		if visit := a.head.admit(head, Notice{Guest: Guest{Lease: "1"}}, "1"); visit != nil {
			a.visits <- visit
		}
	}()
	return a, nil
}

func TestVisit_LosesNoByteWithItsAgents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := crashingAgent{head: &guests{}, visits: make(chan io.ReadWriteCloser, 1)}
		v := &Visit{}
		v.life, v.end = context.WithCancelCause(t.Context())
		v.tunnel, _ = agent.Reopen(v.life)
		v.tether = newTether(v.tunnel, func() { v.resume(v.life) })
		v.mayResume.Store(true)
		defer v.lose(net.ErrClosed)
		sent := make([]byte, (keptBlocks+10)*blockBytes)
		_, _ = rand.NewChaCha8([32]byte{}).Read(sent[1:])
		go func() { _, _ = v.tether.Write(sent) }()
		atHead := <-agent.visits
		defer atHead.Close()
		go func() { _, _ = atHead.Write(sent) }()
		isWhole := make(chan bool)
		for _, end := range []io.Reader{atHead, v.tether} {
			go func() {
				got := make([]byte, len(sent))
				_, _ = io.ReadFull(end, got)
				isWhole <- bytes.Equal(sent, got)
				_, _ = io.Copy(io.Discard, end) // only a reader notices the next crash
			}()
		}
		require.Equal(t, []bool{true, true}, []bool{<-isWhole, <-isWhole})
	})
}

func TestTether_ReportsAGap(t *testing.T) {
	own, other := net.Pipe()
	go func() { _, _ = io.Copy(io.Discard, other) }()
	tied := newTether(own, nil)
	n, err := tied.Write(make([]byte, keptBlocks*blockBytes))
	require.NoError(t, err)
	tied.detach()
	require.ErrorIs(t, tied.attach(own, 0), errGap)
	require.ErrorIs(t, tied.attach(own, uint64(n+1)), errGap)
}

func TestGuests_KeepAVisitForItsCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g guests
		holder, step := Guest{"ann", "job"}, Guest{"ann", "step"}
		for _, guest := range []Guest{holder, step} {
			agent, head := net.Pipe()
			go func() { _, _ = io.Copy(io.Discard, g.admit(head, Notice{Guest: guest, Exec: "first"}, holder.Lease)) }()
			_, _ = agent.Write([]byte{0})
			_ = agent.Close()
		}
		resumes := func(guest Guest) bool {
			synctest.Wait()
			agent, head := net.Pipe()
			defer synctest.Wait()
			defer agent.Close()
			go g.admit(head, Notice{Guest: guest, Exec: "later"}, holder.Lease)
			r := resumption{Mark: resumeMark}
			require.NoError(t, binary.Write(agent, binary.BigEndian, r))
			require.NoError(t, binary.Read(agent, binary.BigEndian, &r))
			return r.Mark == resumeMark
		}
		require.False(t, resumes(Guest{"bob", "job"}))
		require.True(t, resumes(step))
		time.Sleep(orphanPatience + time.Second)
		require.False(t, resumes(step))
		require.True(t, resumes(holder))
		g.end(holder, "first")
		require.True(t, resumes(holder), "the end of an earlier exec is no news")
		g.end(holder, "later")
		require.False(t, resumes(holder))
	})
}
