package agent

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/statedir"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

type stray struct{ keeper.Found }

func (s stray) Describe() keeper.Found { return s.Found }

func TestLeftover_WhoseItIs(t *testing.T) {
	t.Parallel()
	order := func(cluster, world string, devices ...string) *musterv1.SpawnOrder {
		return &musterv1.SpawnOrder{ClusterId: cluster, Proc: &musterv1.ProcRef{World: world}, Devices: devices}
	}
	infoOf := func(host string, o *musterv1.SpawnOrder) string {
		return (&Agent{cfg: Config{Name: host, State: openStateDir(t)}}).encodeProgramInfo(o)
	}
	// stored returns the directory of a rank. One of an older release has no name.
	stored := func(host string, o *musterv1.SpawnOrder) string {
		state := openStateDir(t)
		require.NoError(t, state.Keep(&client.Rank{Number: 7, Order: o}))
		if host != "" {
			state.NoteJoin(statedir.LastJoin{Name: host})
		}
		return state.RankDir(7)
	}
	const here, elsewhere = "/state/ranks/7", "/other/ranks/7"
	old, wanted := order("c", "old", "0"), newProgramInfo("a", order("c", "new", "0", "1"))
	for name, tc := range map[string]struct {
		found         keeper.Found
		own, collides bool
	}{
		"of this host":            {keeper.Found{Claim: infoOf("a", old), RemovedDir: elsewhere}, true, false},
		"renamed to this host":    {keeper.Found{Claim: infoOf("b", old), Dir: stored("a", old)}, true, false},
		"renamed to another host": {keeper.Found{Claim: infoOf("a", old), Dir: stored("b", old)}, false, false},
		"of another host":         {keeper.Found{Claim: infoOf("b", old), RemovedDir: elsewhere}, false, false},
		"of another cluster":      {keeper.Found{Claim: infoOf("a", order("d", "old", "0"))}, false, false},
		"another name, but here":  {keeper.Found{Claim: infoOf("b", old), RemovedDir: here}, false, true},
		"older, with the device":  {keeper.Found{Dir: stored("", old)}, false, true},
		"older, with the rank":    {keeper.Found{Dir: stored("", order("c", "new"))}, false, true},
		"older, with neither":     {keeper.Found{Dir: stored("", order("c", "old", "2"))}, false, false},
		"older, another cluster":  {keeper.Found{Dir: stored("", order("d", "old", "0"))}, false, false},
		"older, adopted since":    {keeper.Found{Dir: stored("a", old)}, true, false},
		"older, emptied":          {keeper.Found{RemovedDir: here}, false, true},
		"older, and no trace":     {keeper.Found{RemovedDir: elsewhere}, false, false},
	} {
		l := newLeftover(machine.Local(), stray{tc.found}, "/state")
		require.Equal(t, []bool{tc.own, tc.collides}, []bool{l.isOf("c", "a"), l.mayCollide(wanted)}, name)
	}
}
