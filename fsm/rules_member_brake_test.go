package fsm_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// crowd is ten agents whose reports are spread evenly over their interval.
type crowd struct {
	*fsmtest.Machine
	interval, grace time.Duration
	agents          []*musterv1.ProcRef
	next            []time.Duration // cluster clock of the next report of each
}

func newCrowd(t *testing.T, interval, lease, grace time.Duration) *crowd {
	settings := fsm.DefaultSettings()
	settings.Timeouts.ReportIntervalNs, settings.Timeouts.LeaseNs, settings.GraceNs = int64(interval), int64(lease), int64(grace)
	require.NoError(t, fsm.ValidateSettings(settings))
	c := &crowd{Machine: fsmtest.NewMachine(), interval: interval, grace: grace}
	c.Start(settings)
	const size = 10
	hello := &musterv1.Hello{Epoch: c.State.Epoch()}
	for rank := range uint32(size) {
		p := joinWorker(t, c.Machine, rank)
		hello.Members = append(hello.Members, c.Member(p))
		c.agents = append(c.agents, p)
		c.next = append(c.next, time.Duration(rank)*interval/size)
	}
	c.Apply(&musterv1.Command{Body: &musterv1.Command_Hello{Hello: hello}})
	return c
}

func joinWorker(t *testing.T, m *fsmtest.Machine, rank uint32) *musterv1.ProcRef {
	out := m.Apply(&musterv1.Command{Body: &musterv1.Command_Join{Join: &musterv1.JoinRequest{
		World: "w", Role: musterv1.Role_ROLE_WORKER, Rank: rank, Key: "k", Nonce: []byte(fmt.Sprintf("%16d", rank)), Issued: m.State.Number(),
	}}})[0]
	require.NotNil(t, out.GetJoin(), "%v", out)
	return out.GetJoin().Proc
}

// step advances the clock. The first agents, as many as mute says, do not report.
func (c *crowd) step(mute int) {
	c.ClockNs += int64(50 * time.Millisecond)
	commands := []*musterv1.Command{{Body: &musterv1.Command_Tick{Tick: &musterv1.Tick{}}}}
	for i, p := range c.agents {
		if int64(c.next[i]) > c.ClockNs {
			continue
		}
		c.next[i] += c.interval
		if i >= mute {
			commands = append(commands, &musterv1.Command{Body: &musterv1.Command_Report{Report: &musterv1.ReportBatch{
				Reports: []*musterv1.ProcReport{{Proc: p}},
			}}})
		}
	}
	c.Apply(commands...)
}

// changeLeader begins a term. The agents reconnect spread over the grace.
func (c *crowd) changeLeader() {
	c.Start(nil)
	for i := range c.next {
		c.next[i] = time.Duration(c.ClockNs) + c.grace*time.Duration(i)/time.Duration(len(c.next))
	}
}

func (c *crowd) silent(t *testing.T) int {
	agents, silent := c.State.Agents(0, c.State.Slots(), c.ClockNs)
	require.EqualValues(t, len(c.agents), agents)
	return int(silent)
}

func (c *crowd) isAnyLeaseOver() bool {
	for slot := range c.State.Slots() {
		if timer, ok := c.State.MemberTimer(slot); ok && timer.AtNs < c.ClockNs {
			return true
		}
	}
	return false
}

// Agents that reconnect to a new leader within the grace never count as silent. Agents that are cut
// off together all count as silent before the first one expires, whenever the leader changes.
func TestAgents_CountSilent(t *testing.T) {
	const cut = 6
	for _, times := range []struct{ interval, lease, grace time.Duration }{
		{2 * time.Second, 10 * time.Second, 2 * time.Second},
		{500 * time.Millisecond, 4 * time.Second, 2 * time.Second},
		{4 * time.Second, 10 * time.Second, 2 * time.Second}, // the interval is longer than the grace, and the lease is the shortest for it
		{2 * time.Second, 4 * time.Second, 0},
	} {
		t.Run(fmt.Sprint(times), func(t *testing.T) {
			healthy := newCrowd(t, times.interval, times.lease, times.grace)
			for i := range 2000 {
				if i%170 == 169 {
					healthy.changeLeader()
				}
				healthy.step(0)
				require.Zero(t, healthy.silent(t), "at %v", time.Duration(healthy.ClockNs))
			}
			for change := time.Duration(0); change <= times.lease+times.grace; change += times.interval / 4 {
				c := newCrowd(t, times.interval, times.lease, times.grace)
				for time.Duration(c.ClockNs) < 2*times.lease {
					c.step(0)
				}
				cutNs, changed := c.ClockNs, false
				for !c.isAnyLeaseOver() {
					if !changed && time.Duration(c.ClockNs-cutNs) >= change {
						c.changeLeader()
						changed = true
					}
					c.step(cut)
				}
				require.Equal(t, cut, c.silent(t), "the leader changed %v after the cut", change)
			}
		})
	}
}

// A member that never had a session is not an agent, so it has no influence on the brake.
func TestAgents_IgnoreMembersWithoutSession(t *testing.T) {
	c := newCrowd(t, 2*time.Second, 10*time.Second, 2*time.Second)
	for rank := range uint32(20) {
		joinWorker(t, c.Machine, 100+rank)
	}
	for range 180 {
		c.step(0)
		require.Zero(t, c.silent(t))
	}
}
