package system

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// The table stays small while incarnations come and go, and keeps the present ones.
func TestActorReporters_Prune(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _, _ := newFake(t, nil)
		l := f.lead()
		f.member(t, 0)
		seat := group{world: "w", role: musterv1.Role_ROLE_WORKER}
		present := seat.member(0, f.machine.State.Present(modelRef(seat, 0, 0)))
		var table actorReporters
		require.True(t, table.noteIfLatest(present, 2))
		for i := range uint64(pruneChunk) {
			table.noteIfLatest(seat.member(1, i+1), 1)
			table.noteIfLatest(subjectOf(modelRef(seat, 2, 0), i+1), 1)
		}
		table.prune(l.state)
		require.Len(t, table.latest, 1)
		require.False(t, table.noteIfLatest(present, 1))
	})
}
