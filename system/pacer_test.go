package system

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// pacedPool has hosts with one world each. The orders of four hosts fill a window.
type pacedPool struct {
	*fakeTerm
	t        *testing.T
	l        *leadership
	sessions *fakeSessions
	hosts    []*musterv1.ProcRef
	now      time.Time
}

const pacedStartTimeout = 2 * time.Second

func newPacedPool(t *testing.T, hosts int) *pacedPool {
	const ranks = orderWindow / 4
	settings := fsm.DefaultSettings()
	settings.Timeouts.StartNs = int64(pacedStartTimeout)
	settings.Timeouts.LeaseNs, settings.Timeouts.DeliveryNs = int64(time.Minute), int64(time.Minute)
	p := &pacedPool{t: t, now: time.Now()}
	p.fakeTerm, p.sessions, _ = newFake(t, settings)
	p.sys.now = func() time.Time { return p.now }
	p.l = p.lead()
	for i := range hosts {
		name := fmt.Sprint("w", i)
		host := p.join(t, &musterv1.JoinRequest{
			Role: musterv1.Role_ROLE_HOST, Key: name, Machine: name, Host: &musterv1.HostSpec{Slots: ranks},
		})
		p.sessions.attached[id.MemberOf(host)] = true
		p.hosts = append(p.hosts, host)
		p.apply(&musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{
			Meta: p.meta(),
			Spec: &musterv1.WorldSpec{
				World: name, Shape: &musterv1.Shape{Dims: []uint32{ranks}}, ProcsPerHost: ranks, Exec: &musterv1.Exec{Program: "train"},
			},
		}}})
		p.place()
		p.l.sendOrders(host)
	}
	return p
}

func (p *pacedPool) meta() *musterv1.RequestMeta {
	return &musterv1.RequestMeta{Id: fmt.Appendf(nil, "%16d", p.machine.State.Number()), Issued: p.machine.State.Number()}
}

func (p *pacedPool) apply(c *musterv1.Command) {
	_, outcomes := p.seal(c)
	require.Empty(p.t, outcomes[0].GetRefusal().GetMessage())
}

func (p *pacedPool) confirm(host *musterv1.ProcRef) {
	confirm := &musterv1.Confirm{Proc: host, HighestOrder: p.machine.State.Number()}
	p.apply(p.machine.Answers(&musterv1.Answer{Body: &musterv1.Answer_Confirm{Confirm: confirm}}))
}

// pass runs the leader's loops for some time.
func (p *pacedPool) pass(d time.Duration) {
	for end := p.now.Add(d); p.now.Before(end); {
		p.now = p.now.Add(10 * time.Millisecond)
		released, _ := p.l.pacer.release(p.machine.State, p.l.clock.NowNs())
		for _, host := range released {
			p.l.sendOrders(host)
		}
		p.l.observe()
		p.seal()
	}
}

// served returns the hosts that have got orders since the last call.
func (p *pacedPool) served() (hosts []*musterv1.ProcRef) {
	for _, order := range p.sessions.orders {
		if len(hosts) == 0 || hosts[len(hosts)-1] != order.Proc {
			hosts = append(hosts, order.Proc)
		}
	}
	p.sessions.orders = nil
	return hosts
}

func (p *pacedPool) status(world string) musterv1.Status {
	return p.machine.State.Record(fsm.AllRights(), world, 0).GetCondition().GetStatus()
}

func TestPacer_BoundsOrdersInFlight(t *testing.T) {
	p := newPacedPool(t, 9)
	require.Equal(t, p.hosts[:4], p.served())
	p.l.sendOrders(p.hosts[4])
	p.pass(500 * time.Millisecond)
	require.Empty(t, p.served())

	p.l.sendOrders(p.hosts[0])
	require.Equal(t, p.hosts[:1], p.served(), "a host that reconnects gets its orders again")
	p.confirm(p.hosts[0])
	p.pass(50 * time.Millisecond)
	require.Equal(t, p.hosts[4:5], p.served())
	p.pass(500 * time.Millisecond)
	require.Equal(t, p.hosts[5:8], p.served(), "a silent host does not block the window")
}

func TestPacer_StopsPassHeldStarts(t *testing.T) {
	p := newPacedPool(t, 6)
	p.confirm(p.hosts[0])
	p.pass(50 * time.Millisecond)
	p.served()
	p.apply(&musterv1.Command{Body: &musterv1.Command_Stop{Stop: &musterv1.StopRequest{Meta: p.meta(), Worlds: []string{"w0"}}}})
	p.l.sendOrders(p.hosts[0])
	require.Equal(t, p.hosts[:1], p.served())
}

func TestPacer_HeldOrdersAreNotLate(t *testing.T) {
	p := newPacedPool(t, 9) // the last host is held for two seconds
	p.pass(2 * pacedStartTimeout)
	require.NotEqual(t, musterv1.Status_STATUS_STARTING, p.status("w0"))
	require.Equal(t, musterv1.Status_STATUS_STARTING, p.status("w8"))
	p.pass(pacedStartTimeout)
	require.NotEqual(t, musterv1.Status_STATUS_STARTING, p.status("w8"), "it has had its whole timeout")
}

func TestPacer_NextLeaderExcusesTheBacklog(t *testing.T) {
	p := newPacedPool(t, 9)
	p.pass(time.Second)
	p.nextTerm()
	p.l = p.lead()
	p.pass(time.Duration(inheritanceNs) - time.Second)
	p.l.sendOrders(p.hosts[8])
	p.pass(pacedStartTimeout)
	require.Equal(t, musterv1.Status_STATUS_STARTING, p.status("w8"))
	p.pass(2 * pacedStartTimeout)
	require.NotEqual(t, musterv1.Status_STATUS_STARTING, p.status("w8"))
}

func TestPacer_OwnersTakeTurns(t *testing.T) {
	lane, order := newPacer().starts, ""
	for _, owner := range "aaabbc" {
		lane.push(&delivery{owner: string(owner)})
	}
	for len(lane.owners) > 0 {
		order += lane.pop().owner
	}
	require.Equal(t, "abcaba", order)
}
