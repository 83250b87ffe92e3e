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

// TestHostJoin_NamesTheWorldsThatFreeOtherRoom: the scheduler reads a world again only if an entry
// names it. Scripts cannot show that, since each of their plans starts from a new copy of the pool.
func TestHostJoin_NamesTheWorldsThatFreeOtherRoom(t *testing.T) {
	p := fsmtest.NewPool(nil)
	p.AddHost("a", fsmtest.GPUHost(1, 1))
	p.AddHost("b", fsmtest.GPUHost(1, 1))
	p.Create("", "", &musterv1.WorldSpec{
		World: "w", Shape: &musterv1.Shape{Dims: []uint32{2}}, ProcsPerHost: 1,
		Exec: &musterv1.Exec{Program: "p", DevicesPerProc: 1},
	})
	// A return of the host of rank 0 would change the record of the world anyway.
	second, _ := p.State.PoolHost(p.World("w").Places[1].Host)
	for _, gpus := range []int{0, 1} {
		applied := p.Append(p.Seal(commandOf(nil, &musterv1.JoinRequest{
			Role: musterv1.Role_ROLE_HOST, Key: second.Name, Machine: second.Name, Address: "tcp:b",
			Host: fsmtest.GPUHost(1, gpus), Nonce: p.Meta().Id, Issued: p.State.Number(), Resumes: true,
		})))
		require.Nil(t, applied.Outcomes[0].GetRefusal())
		require.EqualValues(t, gpus, p.World("w").Places[1].Room.GPUs)
		require.Contains(t, applied.Effects.Pool.Worlds, p.State.Generation("w"))
	}
}
