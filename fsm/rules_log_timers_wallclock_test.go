package fsm_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// TestEviction_IgnoresTheWallClock: a world is evicted when cluster time says so, although the wall
// clock in the entries is a day off.
func TestEviction_IgnoresTheWallClock(t *testing.T) {
	for _, off := range []time.Duration{-24 * time.Hour, 24 * time.Hour} {
		t.Run(fmt.Sprint(off), func(t *testing.T) {
			m := fsmtest.NewMachine()
			m.Start(nil)
			at := func(clock, off time.Duration, cmd *musterv1.Command) *musterv1.Outcome {
				m.ClockNs = int64(clock)
				e := m.Seal(cmd)
				e.WallMs = (clock + off).Milliseconds()
				return m.Append(e).Outcomes[0]
			}
			generation := at(0, 0, &musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{
				Meta: &musterv1.RequestMeta{Id: make([]byte, 16)},
				Spec: &musterv1.WorldSpec{
					World: "w", Shape: &musterv1.Shape{Dims: []uint32{1}}, Timeouts: &musterv1.Timeouts{EvictionNs: int64(20 * time.Second)},
				},
			}}}).GetUpsertWorld().Generation
			p := at(0, 0, &musterv1.Command{Body: &musterv1.Command_Join{Join: &musterv1.JoinRequest{
				World: "w", Nonce: make([]byte, 16), Issued: m.State.Number(),
			}}}).GetJoin().Proc
			at(11*time.Second, 0, &musterv1.Command{Body: &musterv1.Command_Expire{Expire: &musterv1.Expire{Procs: []*musterv1.ProcRef{p}}}})
			evict := &musterv1.Command{Body: &musterv1.Command_Due{Due: &musterv1.Due{
				Evictions: []*musterv1.WorldSince{{Generation: generation, SinceNs: int64(11 * time.Second)}},
			}}}
			at(31*time.Second, off, evict)
			require.Equal(t, musterv1.WorldSupervisionResponse_KNOWN_SUPERVISED, m.State.Supervision("w", false).Answer().Known, "early")
			at(31*time.Second+1, off, evict)
			require.Equal(t, musterv1.WorldSupervisionResponse_KNOWN_ENDED, m.State.Supervision("w", false).Answer().Known, "late")
		})
	}
}
