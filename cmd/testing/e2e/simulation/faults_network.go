package simulation

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"muster/raftnode/raftnodetest"
)

type impairment = raftnodetest.Fault

// cut blocks the links between two machines. An empty name stands for all.
func (c *cluster) cut(a, b string) (mend func()) {
	return c.network.ImpairBoth(impairment{From: a, To: b, Blocked: true})
}

const hostCutOff = "a machine is cut off"

var networkFaults = []kind{
	onServer("a server is cut off", func(s *server) func() { return s.cluster.cut(s.name, "") }),
	onServer("a server cannot send", func(s *server) func() { return s.cluster.network.Impair(impairment{From: s.name, Blocked: true}) }),
	onServer("a server cannot receive", func(s *server) func() { return s.cluster.network.Impair(impairment{To: s.name, Blocked: true}) }),
	{"a server is cut off from the others, but not from its clients", func(s *strike) {
		target := s.someServer()
		mend := []func(){s.begin(target.name, true)}
		for _, other := range s.allServers() {
			mend = append(mend, s.cut(target.name, other.name))
		}
		s.last(mend...)
	}},
	{"the network splits", split},
	{"single connections of Raft stall", stallConnections},
	{"a link between servers is cut", func(s *strike) {
		from := s.someServer()
		to := pick(s.random, slices.DeleteFunc(s.allServers(), func(other *server) bool { return other == from })...)
		end := s.begin(from.name+" to "+to.name, true)
		s.last(pick(s.random, s.network.Impair, s.network.ImpairBoth)(impairment{From: from.name, To: to.name, Blocked: true}), end)
	}},
	{"a server's answers are lost", func(s *strike) {
		target := s.someServer()
		mend := []func(){func() { s.network.Reset(target.name) }, s.begin(target.name, true)}
		for _, other := range s.clientMachines() {
			mend = append(mend, s.network.Impair(impairment{From: target.name, To: other, Blocked: true}), s.record.BeginOutage(other, s.fault.Kind))
		}
		s.fault.For = min(s.fault.For, lease/4)
		s.last(mend...)
	}},
	onLinks(hostCutOff, func(s *strike, machine string) func() { return s.cut(machine, "") }),
	onLinks("a machine cannot send", func(s *strike, machine string) func() {
		return s.network.Impair(impairment{From: machine, Blocked: true})
	}),
	onLinks("answers to a machine are lost", func(s *strike, machine string) func() {
		return together(func() { s.network.Reset(machine) }, s.network.Impair(impairment{To: machine, Blocked: true}))
	}),
	onLinks("answers to a machine are late", func(s *strike, machine string) func() {
		delay := between(s.random, 50*time.Millisecond, 3*time.Second)
		return together(s.network.Impair(impairment{To: machine, Delay: delay}), func() { time.Sleep(delay) }) // until the last has arrived
	}),
	{"a member is cut off", func(s *strike) {
		members := slices.DeleteFunc(s.clientMachines(), func(name string) bool { return !strings.HasPrefix(name, "member-") })
		target := pick(s.random, members...)
		end := s.begin(target, false)
		s.last(s.cut(target, ""), end)
	}},
	{"all hosts are cut off", func(s *strike) {
		var mend []func()
		for _, h := range s.hosts {
			mend = append(mend, s.begin(h.name, false), s.cut(h.name, ""))
		}
		s.last(mend...)
	}},
	{"the links of a server are slow", func(s *strike) {
		target, delay := s.someServer(), between(s.random, 5*time.Millisecond, 200*time.Millisecond)
		end := s.begin(fmt.Sprintf("%s, by %v", target.name, delay), true)
		s.last(s.network.ImpairBoth(impairment{From: target.name, Delay: delay}), end)
	}},
}

// onLinks returns a kind that impairs the links of a host, or of a machine with a client.
func onLinks(name string, impair func(s *strike, machine string) (mend func())) kind {
	return kind{name, func(s *strike) {
		machine := s.someHost().name
		if clients := s.clientMachines(); machine != s.subject && len(clients) > 0 && s.random.IntN(3) == 0 {
			machine = pick(s.random, clients...)
		}
		end := s.begin(machine, false)
		s.last(impair(s, machine), end)
	}}
}

// split leaves one server with a third of the hosts and clients. Those only connect to servers.
func split(s *strike) {
	target := s.someServer()
	mend := []func(){s.begin(target.name, true)}
	cut := func(a, b string) { mend = append(mend, s.cut(a, b)) }
	servers := slices.DeleteFunc(s.allServers(), func(other *server) bool { return other == target })
	machines := s.clientMachines()
	for _, h := range s.hosts {
		machines = append(machines, h.name)
	}
	for _, other := range servers {
		cut(target.name, other.name)
	}
	for _, machine := range machines {
		if s.random.IntN(3) > 0 {
			cut(machine, target.name)
			continue
		}
		mend = append(mend, s.begin(machine, false))
		for _, other := range servers {
			cut(machine, other.name)
		}
	}
	s.last(mend...)
}
