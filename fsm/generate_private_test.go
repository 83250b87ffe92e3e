package fsm_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// drawsPrivate reports whether a new world or job is private.
func (g *generator) drawsPrivate() bool {
	return g.State.MachineVersion() >= 3 && g.State.Security().GetSecured() && g.State.Number()%3 == 0
}

// The histories have private worlds that fail, and neither their events nor their concealed views
// quote the hosts' reports.
func TestGenerator_PrivateWorldsAreNotQuoted(t *testing.T) {
	t.Parallel()
	withLines := map[[2]uint64]bool{}
	for seed := uint64(0); seed < 70; seed += 7 { // teams share these pools
		g := newGenerator(seed)
		for step := range historyLength {
			if g.Step(); step%10 != 0 {
				continue
			}
			view, err := g.State.View(&musterv1.ViewRequest{IncludeEnded: true})
			require.NoError(t, err)
			for _, w := range view.Worlds {
				if !w.Spec.GetPrivate() {
					continue
				}
				if w.FirstCause.GetExit().GetLastLines() != "" {
					withLines[[2]uint64{seed, w.Generation}] = true
				}
				node := &musterv1.Caller{Kind: musterv1.Caller_KIND_NODE}
				(&fsm.Reader{Caller: node, Read: func(read func(*fsm.State)) { read(g.State) }}).Conceal(w)
				require.NotRegexp(t, "worse|the disk is full|the host was shut down|muster: ", fmt.Sprint(w, g.State.Events(w.Generation, 0)))
			}
		}
	}
	require.NotEmpty(t, withLines)
}
