package system

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

func watchedWorld(name string, ranks uint32) *musterv1.WorldSpec {
	spec := gpuWorld(name, ranks)
	spec.Exec.WatchCollectives = true
	return spec
}

// addWaits adds waits to the samples. The first rank on the host slow waits least.
func (p *gpuPool) addWaits(slow uint32) {
	for host, usage := range p.sessions.usage {
		for _, w := range usage.Worlds {
			for i, order := range w.Orders {
				percent := byte(30)
				if host == slow && i == 0 {
					percent = 5
				}
				w.Waits = append(w.Waits, &musterv1.Waits{Order: order, Percents: bytes.Repeat([]byte{percent}, 20), StepUs: 1e5})
			}
		}
	}
}

func TestSlowRank_NeedsALastingPattern(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newGPUPool(t, 2)
		p.Create("red", "ann", watchedWorld("w", 16))
		const noHost = 9
		var trends slowTrends
		after := func(d time.Duration, slow uint32) string {
			p.sample(halfBusy, nil)
			p.addWaits(slow)
			for range d / slowSurveyInterval {
				trends = p.leader.surveyWaits(p.term.ctx, trends)
			}
			return p.State.Record(fsm.AllRights(), "w", 0).Slow.GetMachine()
		}
		require.Empty(t, after(10*time.Second, 0))
		require.Empty(t, after(10*time.Second, 1))
		require.Equal(t, "h1", after(5*time.Second, 1))
		require.Equal(t, "h1", after(time.Hour, 1))
		require.Equal(t, "h1", after(10*time.Second, noHost))
		require.Empty(t, after(time.Minute, noHost))
		require.Equal(t, 2, p.term.submitted, "samples stay out of the log")
	})
}
