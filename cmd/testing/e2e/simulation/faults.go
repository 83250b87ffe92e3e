package simulation

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"muster/cmd/testing/e2e/workload"
)

// kind is a kind of fault. Its function returns when the fault has been mended.
type kind struct {
	name   string
	strike func(*strike)
}

// kinds are those from which a plan draws.
var kinds = slices.Concat(serverFaults, serverChanges, hostFaults, networkFaults)

// strike is a fault that takes effect.
type strike struct {
	*cluster
	fault  fault
	ctx    context.Context // ends with the time for faults
	random *rand.Rand
	// subject is that of the situation at which the fault was aimed; may be empty.
	subject string
}

func (c *cluster) strike(ctx context.Context, f fault) {
	if !sleep(ctx, f.At) {
		return
	}
	s := &strike{cluster: c, fault: f, ctx: ctx, random: rand.New(rand.NewPCG(f.Pick, 0))}
	if f.Aim != "" {
		var came bool
		if s.subject, came = c.moments.await(ctx, f.Aim); !came || f.Delay > 0 && !sleep(ctx, f.Delay) {
			return
		}
	}
	if f.IsOmitted {
		return
	}
	if f.Aim != "" {
		c.record.Reach(faultHitAim, s.subject)
	}
	all := slices.Concat(kinds, cutFaults, []kind{upgrade})
	all[slices.IndexFunc(all, func(k kind) bool { return k.name == f.Kind })].strike(s)
}

// begin notes that the fault strikes a server, or a machine that the workload knows.
func (s *strike) begin(machine string, isServer bool) (end func()) {
	subject, beginOutage := machine, s.record.BeginOutage
	if isServer {
		subject, beginOutage = "", s.record.BeginServerOutage
	}
	what := fmt.Sprintf("FAULT #%d: %s: %s", s.fault.Number, s.fault.Kind, machine)
	s.record.Notef(subject, "%s", what)
	return together(beginOutage(machine, s.fault.Kind), func() { s.record.Notef(subject, "%s is over", what) })
}

// last waits for the length of the fault, and then mends it.
func (s *strike) last(mend ...func()) {
	sleep(s.ctx, s.fault.For)
	together(mend...)()
}

// someServer returns the subject of the aim, or else prefers the leader.
func (s *strike) someServer() *server {
	all := s.allServers()
	drawn, wantsLeader := pick(s.random, all...), s.random.IntN(3) > 0
	if i := slices.IndexFunc(all, func(one *server) bool { return one.name == s.subject }); i >= 0 {
		return all[i]
	}
	if leader := s.leader(); leader != nil && wantsLeader {
		return leader
	}
	return drawn
}

// someHost returns the subject of the aim, or else prefers a host with programs.
func (s *strike) someHost() *host {
	if i := slices.IndexFunc(s.hosts, func(h *host) bool { return h.name == s.subject }); i >= 0 {
		return s.hosts[i]
	}
	first, second := pick(s.random, s.hosts...), pick(s.random, s.hosts...)
	if len(first.running()) == 0 {
		return second
	}
	return first
}

// onServer returns a kind that does something to a server, and undoes that later.
func onServer(name string, do func(*server) (undo func())) kind {
	return kind{name, func(s *strike) {
		target := s.someServer()
		end := s.begin(target.name, true)
		s.last(do(target), end)
	}}
}

// onHost is onServer for a host.
func onHost(name string, do func(*host) (undo func())) kind {
	return kind{name, func(s *strike) {
		target := s.someHost()
		end := s.begin(target.name, false)
		s.last(do(target), end)
	}}
}

// aimed returns a kind that waits for a situation. It is for moments that are too short for the
// aims of a plan to meet them often.
func aimed(situation workload.Situation, name string, do func(*strike)) kind {
	return kind{fmt.Sprintf("%s, as %s", name, situation), func(s *strike) {
		var came bool
		if s.subject, came = s.moments.await(s.ctx, situation); came {
			do(s)
		}
	}}
}

// outlasting returns an aimed kind that lasts longer than a lease.
func outlasting(situation workload.Situation, k kind) kind {
	return aimed(situation, k.name+" for a lease", func(s *strike) {
		s.fault.Kind, s.fault.For = k.name, s.fault.For+lease
		k.strike(s)
	})
}

// losePowerUnreported lets a host start a program that the cluster does not learn of. The host
// returns within its lease, so it gets the order again.
func losePowerUnreported(s *strike) {
	target := s.someHost()
	end, mend := s.begin(target.name, false), s.network.Impair(impairment{From: target.name, Blocked: true})
	sleep(s.ctx, between(s.random, 0, 200*time.Millisecond))
	s.fault.For = min(s.fault.For, lease/4)
	s.last(target.powerOff(), mend, end)
}

// drainWhileStarting moves a rank to another host while a disk holds up its start for some time.
func drainWhileStarting(least, most time.Duration) func(*strike) {
	return func(s *strike) {
		target := s.someHost()
		s.fault.Kind, s.fault.For = workload.DiskHangs, between(s.random, least, most)
		end := s.begin(target.name, false)
		s.last(target.diskHangs.hold(), end, s.users.Drain(target.name))
	}
}

var serverFaults = []kind{
	onServer("a server crashes", (*server).kill),
	onServer(workload.ServerStopped, (*server).stop),
	onServer("a server loses power", (*server).powerOff),
	onServer("a server is paused", (*server).pause),
	onServer("a server's disk is full", func(s *server) func() { return s.diskFull.hold() }),
	onServer("a server's disk is short of space", func(s *server) func() { return s.diskShort.hold() }),
	onServer("a server's disk is slow", func(s *server) func() { return s.diskSlow.hold() }),
	onServer("a server's disk hangs", func(s *server) func() { return s.diskHangs.hold() }),
	{"all servers lose power", func(s *strike) {
		mend := []func(){s.begin("all", true)}
		for _, one := range s.allServers() { // their last writes are still on their way
			mend = append(mend, one.diskHangs.hold())
		}
		sleep(s.ctx, between(s.random, 0, time.Second))
		for _, one := range s.allServers() {
			mend = append(mend, one.powerOff())
		}
		s.last(mend...)
	}},
	{"a server's wall clock jumps", func(s *strike) {
		target, jump := s.someServer(), int64(pick[time.Duration](s.random, -1, 1)*pick(s.random, time.Minute, time.Hour, 30*24*time.Hour))
		end := s.begin(fmt.Sprintf("%s, by %v", target.name, time.Duration(jump)), true)
		target.clock.Add(jump)
		s.last(func() { target.clock.Add(-jump) }, end)
	}},
}

var hostFaults = []kind{
	onHost(workload.AgentCrashes, (*host).kill),
	onHost("an agent is stopped", (*host).stop),
	onHost("an agent is paused", (*host).pause),
	outlasting(orderAccepted, onHost("an agent is paused", (*host).pause)),
	outlasting(keeperStarted, onHost(workload.DiskHangs, func(h *host) func() { return h.diskHangs.hold() })),
	onHost(workload.StateLost, func(h *host) func() {
		defer h.loseState()
		return h.kill()
	}),
	onHost("a host loses power", (*host).powerOff),
	aimed(orderAccepted, "a host loses power briefly", losePowerUnreported),
	aimed(keeperStarted, "a host is drained while its disk hangs briefly", drainWhileStarting(lease/2, lease)),
	// The stop has passed its deadline by then, but the host may not have set itself aside yet.
	aimed(orderAccepted, "a host is drained while its disk hangs long", drainWhileStarting(lease*14/10, lease*17/10)),
	onHost(workload.DiskFull, func(h *host) func() { return h.diskFull.hold() }),
	onHost(workload.DiskSlow, func(h *host) func() { return h.diskSlow.hold() }),
	onHost(workload.DiskHangs, func(h *host) func() { return h.diskHangs.hold() }),
	{"the paths of a world hang for ever", hangPaths},
	{workload.KeeperKilled, func(s *strike) {
		target := s.someHost()
		if all := target.running(); len(all) > 0 {
			defer s.begin(target.name, false)()
			pick(s.random, all...).kill()
		}
	}},
	{"an agent is away for longer than its --keep", func(s *strike) {
		target := s.someHost()
		end := s.begin(target.name, false)
		s.fault.For += keep
		s.last(target.kill(), end)
	}},
	{"an agent never returns", func(s *strike) {
		if s.hostIsGone.Swap(true) {
			return // the pool must stay large enough for most worlds
		}
		target := s.someHost()
		s.begin(target.name, false)
		pick(s.random, target.kill, target.powerOff)()
		target.isAbandoned.Store(true)
	}},
}
