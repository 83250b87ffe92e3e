package client

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestExecStream_ReturnsTheMemoryOfABurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, to := newExecStream(nil), newExecStream(nil)
		pass := func(from, to *execStream) {
			for segment := from.segment(); segment != nil; segment = from.segment() {
				require.NoError(t, to.receive(segment))
			}
		}
		held := func(s *execStream) int {
			s.mu.Lock()
			defer s.mu.Unlock()
			return s.in.Cap() + s.out.Cap()
		}
		const frames = maxExecWindow / maxExecFrame
		for i := range frames {
			data := append(make([]byte, maxExecFrame-1), byte(i))
			require.NoError(t, from.put(&musterv1.ExecInput{Body: &musterv1.ExecInput_Stdin{Stdin: data}}))
		}
		pass(from, to)
		for i := range frames {
			frame := &musterv1.ExecInput{}
			require.NoError(t, to.await(frame))
			require.EqualValues(t, i, frame.GetStdin()[maxExecFrame-1])
			time.Sleep(2 * windowLife)
			require.Less(t, max(held(from), held(to)), (frames-i)*maxRecord+maxAck+maxSpare)
			to.consume()
			pass(to, from)
		}
	})
}
