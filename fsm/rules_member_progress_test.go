package fsm_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// A new leader passes the warnings of a new agent on, while older nodes still apply the log.
func TestWarnings_NeedVersion2(t *testing.T) {
	digestAfter := func(rules uint32, p *musterv1.RankProgress) [32]byte {
		m := fsmtest.NewMachine()
		start := fsmtest.TermStart(nil)
		start.MachineVersion = rules
		m.StartTerm(start)
		require.Equal(t, rules, m.State.MachineVersion())
		host := joinPool(t, m, "a", 1).Proc
		createGang(t, m, 1, 1)
		order := m.State.Orders(host)[0]
		p.Proc, p.Order = order.GetSpawn().Proc, order.Id
		m.Apply(m.Answers(&musterv1.Answer{Body: &musterv1.Answer_Confirm{Confirm: confirmed(order)}}))
		m.Apply(m.Answers(&musterv1.Answer{Body: &musterv1.Answer_Progress{Progress: &musterv1.ProgressReport{
			Host: host, Ranks: []*musterv1.RankProgress{p},
		}}}))
		require.NoError(t, m.State.Check())
		return m.State.Digest()
	}
	for rules, same := range map[uint32]bool{1: true, 2: false} {
		warned := &musterv1.RankProgress{Unreadable: strings.Repeat("x", 2*fsm.MaxUnreadable), NoStepNs: int64(time.Minute)}
		require.Equal(t, same, digestAfter(rules, &musterv1.RankProgress{}) == digestAfter(rules, warned), "version %d", rules)
	}
}
