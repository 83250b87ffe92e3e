package simulation

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"muster/cmd/testing/e2e/workload"
)

// In this plan hosts and servers are silent, in ways that take too long for the usual plans, or
// need several steps in the right order. Its users are quiet, so a long run costs little. Its
// agents have no --keep.

// cutTime is how long the faults of such a plan begin.
const cutTime = 150 * time.Second

// The kinds that checks and mutants name.
const (
	longCut         = "a host is silent for about five minutes"
	cutAndRequeue   = "a job is requeued while its host is cut off"
	cutAndFailure   = "a rank fails while its peer is cut off"
	returnInOutage  = "a host returns from a cut while the servers refuse"
	cutAtElection   = "a host is cut off as the servers return"
	majorityRefuses = "a majority of the servers refuses connections"
	lastLeaderOff   = workload.LastLeaderOff
)

var cutFaults = []kind{
	{longCut, func(s *strike) {
		s.fault.For = pick(s.random, time.Minute, workload.PatientWait-lease, workload.PatientWait+3*lease)
		target := s.someHost()
		if s.random.IntN(2) == 0 {
			s.last(s.cutOff(target))
			return
		}
		s.fault.Kind = workload.AgentCrashes
		end := s.begin(target.name, false)
		s.last(target.kill(), end)
	}},
	{cutAndRequeue, func(s *strike) {
		s.duringCut(func(k *rankKeeper) { s.users.Requeue(k.getenv("MUSTER_WORLD")) })
	}},
	{cutAndFailure, func(s *strike) { s.duringCut(s.killPeer) }},
	{returnInOutage, func(s *strike) {
		mend := s.cutOff(s.someHost())
		sleep(s.ctx, between(s.random, lease, 3*lease))
		restart := s.crashMajority()
		mend()
		s.fault.For += lease
		s.last(restart)
	}},
	{cutAtElection, cutAsServersReturn},
	{majorityRefuses, func(s *strike) {
		s.fault.For += lease
		s.last(s.crashMajority())
	}},
	{"a majority of the servers is silent", func(s *strike) {
		mend := []func(){s.begin("a majority", true)}
		for _, one := range s.someMajority() {
			mend = append(mend, pick(s.random, one.powerOff, one.pause)())
		}
		s.last(mend...)
	}},
	{lastLeaderOff, turnLastLeaderOff},
	{workload.NameTaken, takeName},
}

// plainCutFaults are the usual kinds that such a plan also draws.
var plainCutFaults = []string{
	hostCutOff, hostCutOff, "a machine cannot send", "answers to a machine are lost", "all hosts are cut off", "the network splits",
	"an agent is paused", workload.AgentCrashes, workload.StateLost, "a host loses power",
	"a server crashes", "a server loses power", "a server is paused", "a server is cut off",
}

// cuts is workload.Config.Cuts.
var cuts = []string{
	hostCutOff, "a machine cannot send", "answers to a machine are lost", "answers to a machine are late", "all hosts are cut off",
	"the network splits", "an agent is paused", workload.AgentCrashes,
}

// newCutPlan spreads few faults over a long time, since the checks demand most of a fault that is
// alone.
func newCutPlan(seed uint64) plan {
	r, p := rand.New(rand.NewPCG(seed, faultStream)), plan{Seed: seed, Variant: cutPlan}
	for range 4 + r.IntN(5) {
		kind := pick(r, pick(r, cutFaults...).name, pick(r, cutFaults...).name, pick(r, plainCutFaults...))
		p.Faults = append(p.Faults, fault{Kind: kind, At: between(r, lease/2, cutTime), For: drawLength(r), Pick: r.Uint64()})
	}
	slices.SortStableFunc(p.Faults, func(a, b fault) int { return cmp.Compare(a.At, b.At) })
	for i := range p.Faults {
		p.Faults[i].Number = i
	}
	return p
}

// forCuts returns a setup with room to move most worlds.
func (s setup) forCuts() setup {
	s.hosts, s.keepFollowsJob = nil, true
	s.raftTimeout = max(s.raftTimeout, 500*time.Millisecond) // heartbeats are most of the cost of a long run
	for i := range 4 {
		s.hosts = append(s.hosts, workload.Host{Name: fmt.Sprint("h", i+1), Slots: 4})
	}
	return s
}

func (c *cluster) executeCuts(p plan, users workload.Config) {
	c.users = workload.StartQuiet(users)
	var faults sync.WaitGroup
	for _, f := range p.Faults {
		faults.Go(func() { c.strike(context.Background(), f) })
	}
	faults.Wait()
	c.record.Notef("", "the faults have ended")
	c.checkLeader()
	time.Sleep(lease) // the hosts report, and the worlds that have outlasted a cut go on
	c.users.Finish(progressTime)
	c.checkLeftovers()
	c.checkConverged()
}

// as returns the strike under the name of one of its steps, since the checks read that name.
func (s *strike) as(kind string) *strike {
	step := *s
	step.fault.Kind = kind
	return &step
}

func (s *strike) cutOff(h *host) (mend func()) {
	end := s.as(hostCutOff).begin(h.name, false)
	return together(s.cut(h.name, ""), end)
}

// someKeeper returns a keeper whose program is paused after a wait that suits; nil if there is
// none.
func (s *strike) someKeeper(suits func(wait time.Duration) bool) *rankKeeper {
	var all []*rankKeeper
	for _, h := range s.hosts {
		for _, k := range h.running() {
			if pause := k.spec.Pause; pause != nil && !pause.OnlyUnconfirmed && suits(pause.After) {
				all = append(all, k)
			}
		}
	}
	if len(all) == 0 {
		return nil
	}
	return pick(s.random, all...)
}

// duringCut cuts off a run that has a wait, and gives the cluster another reason for a successor
// before or after the host is lost.
func (s *strike) duringCut(interrupt func(*rankKeeper)) {
	k := s.someKeeper(func(wait time.Duration) bool { return wait > 0 })
	if k == nil {
		return
	}
	mend := s.cutOff(k.host)
	sleep(s.ctx, between(s.random, 0, 2*lease))
	interrupt(k)
	s.fault.For += 2 * lease
	s.last(mend)
}

func (s *strike) killPeer(of *rankKeeper) {
	for _, h := range s.hosts {
		for _, k := range h.running() {
			if h != of.host && k.getenv("MUSTER_WORLD") == of.getenv("MUSTER_WORLD") {
				end := s.as(workload.KeeperKilled).begin(h.name, false)
				k.kill()
				end()
			}
		}
	}
}

func (s *strike) someMajority() []*server {
	all := s.allServers()
	s.random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all[:pick(s.random, len(all)/2+1, len(all))]
}

func (s *strike) crashMajority() (restart func()) {
	mend := []func(){s.as(majorityRefuses).begin("a majority", true)}
	for _, one := range s.someMajority() {
		mend = append(mend, one.kill())
	}
	return together(mend...)
}

// cutAsServersReturn lets a host postpone a pause for which the cluster's clock has little time
// left, and keeps the next leader from it.
func cutAsServersReturn(s *strike) {
	k := s.someKeeper(func(wait time.Duration) bool { return wait == 0 })
	if k == nil {
		return
	}
	h := k.host
	mend := s.cutOff(h)
	if page := h.page(k.spec.Pause.Lease); page != nil {
		sleep(s.ctx, h.until(page.End())-between(s.random, lease/4, lease/2))
	}
	restart := s.crashMajority()
	mend()
	sleep(s.ctx, lease+s.fault.For/4)
	mend = s.cutOff(h)
	restart()
	s.fault.For += 2 * lease
	s.last(mend)
}

// turnLastLeaderOff is the reboot of a server whose peers are no majority without it.
func turnLastLeaderOff(s *strike) {
	leader := s.leader()
	if leader == nil {
		return
	}
	followers := slices.DeleteFunc(s.allServers(), func(one *server) bool { return one == leader })
	end, restart := s.begin("a majority", true), pick(s.random, followers...).powerOff()
	sleep(s.ctx, lease) // the leader notices that
	start := leader.stop()
	sleep(s.ctx, time.Second) // the rest of its shutdown
	s.fault.For += 2 * lease
	s.last(leader.powerOff(), start, restart, end)
}

// takeName starts an agent with --take-over on a second machine, while the first one runs on. That
// may be cut off, and is turned off in the end.
func takeName(s *strike) {
	old := s.someHost()
	heir := s.newHost(old.offer.Name+"b", old.offer)
	if !s.heir.CompareAndSwap(nil, heir) {
		return
	}
	end := s.begin(old.name, false)
	old.down.hold() // its agent does not start again once it has lost the name
	mend := func() {}
	if s.random.IntN(3) > 0 {
		mend = s.cut(old.name, "")
	}
	sleep(s.ctx, between(s.random, 0, lease))
	go heir.supervise(heir.run)
	s.record.Reach(nameTaken, old.name)
	s.fault.For += lease
	s.last(mend)
	sleep(s.ctx, lease)
	old.powerOff()
	end()
}
