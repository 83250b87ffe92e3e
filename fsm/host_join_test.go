package fsm_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// TestHostJoin_NameAndAddressNeedVersion2: a server of version 1 drops both fields, and must reach
// the same state.
func TestHostJoin_NameAndAddressNeedVersion2(t *testing.T) {
	for rules, want := range map[uint32][]string{1: {"tcp:old", "a"}, 2: {"tcp:new", "b"}} {
		m := dated{fsmtest.NewMachine()}
		m.begin(rules)
		join := func(name string) *musterv1.Outcome {
			return m.Apply(commandOf(root, &musterv1.JoinRequest{
				Role: musterv1.Role_ROLE_HOST, Key: "key", Machine: name, Address: "tcp:old", Host: &musterv1.HostSpec{Slots: 1},
				Nonce: []byte("nonce of host " + name), Issued: m.State.Number(), Resumes: true, Rename: true,
			}))[0]
		}
		host := func() *musterv1.HostView {
			answer, err := m.State.Hosts(fsm.AllRights(), &musterv1.HostsRequest{})
			require.NoError(t, err)
			require.Len(t, answer.GetHosts(), 1)
			return answer.GetHosts()[0]
		}
		member := m.Member(join("a").GetJoin().GetProc())
		member.Address = "tcp:new"
		m.Apply(commandOf(root, &musterv1.Hello{Epoch: m.State.Epoch(), Members: []*musterv1.HelloMember{member}}))
		address := host().GetAddress()
		join("b")
		require.Equal(t, want, []string{address, host().GetName()})
	}
}
