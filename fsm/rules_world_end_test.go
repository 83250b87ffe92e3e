package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestMayHaveHad_OnlyHostsOfTheTeam(t *testing.T) {
	s := New()
	s.byGeneration[7] = &world{rec: &musterv1.WorldRecord{Team: "red"}}
	for number, team := range []string{"", "red", "blue"} {
		s.pool.hosts[uint32(number)] = &host{rec: &musterv1.HostRecord{Team: team}}
		ref := &musterv1.ProcRef{Role: musterv1.Role_ROLE_HOST, Rank: uint32(number)}
		require.Equal(t, team != "blue", s.MayHaveHad(ref, 7), team)
		require.False(t, s.MayHaveHad(ref, 8), "no such world lives")
	}
}
