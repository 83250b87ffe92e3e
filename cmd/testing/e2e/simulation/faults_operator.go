package simulation

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"muster/cmd/testing/e2e/workload"
	musterv1 "muster/proto/muster/v1"
	"muster/system/archives"
)

// operatorPatience is how long after the last fault an operator repeats a step of a runbook.
const operatorPatience = 2 * time.Minute

// serverChanges follow the runbooks, while other faults strike.
var serverChanges = []kind{
	{"leadership is transferred", func(s *strike) {
		defer s.begin("to any server", true)()
		ctx, cancel := context.WithTimeout(s.ctx, lease)
		defer cancel()
		_, _ = s.admin.TransferLeader(ctx, &musterv1.TransferLeaderRequest{}) // other faults may prevent it
	}},
	oneAtATime("a server's disk is lost", func(s *strike) {
		if !s.awaitUploads() {
			return
		}
		target := s.someServer()
		defer s.begin(target.name, true)()
		restart := target.powerOff()
		target.diskLost.Store(true)
		s.last(restart)
		if s.insist("rejoin "+target.name, func(ctx context.Context) error {
			_, err := s.admin.RejoinNode(ctx, &musterv1.RejoinNodeRequest{Node: target.name})
			if err != nil && strings.Contains(err.Error(), "there is nothing to do") && target.hasJoined() {
				return nil // an earlier call has succeeded, and its answer was lost
			}
			return err
		}) {
			s.record.Reach(serverRejoined, "")
		}
	}),
	oneAtATime("a server is replaced", func(s *strike) {
		if !s.awaitUploads() {
			return
		}
		if s.wasReplaced.Swap(true) {
			return // a client that is away meanwhile must still know one of the servers
		}
		old := s.someServer()
		defer s.begin(old.name, true)()
		id := s.serverID(old.name)
		if dead := s.random.IntN(2) == 0; dead {
			old.powerOff()
		}
		successor := s.addServer(old.rules.Load())
		if s.insist("replace "+old.name, func(ctx context.Context) error {
			_, err := s.admin.RemoveNode(ctx, &musterv1.RemoveNodeRequest{ServerId: id, Successor: successor.name})
			return err
		}) {
			s.record.Reach(serverReplaced, "")
		}
		s.dropServer(old)
		s.insist("see all servers vote", s.allVote)
	}),
}

// oneAtATime returns a kind that waits until other changes of servers are complete.
func oneAtATime(name string, change func(*strike)) kind {
	return kind{name, func(s *strike) {
		select {
		case s.changing <- struct{}{}:
			defer func() { <-s.changing }()
			change(s)
		case <-s.ctx.Done():
		}
	}}
}

// insist repeats a step until it succeeds, and reports whether it has.
func (s *strike) insist(what string, step func(context.Context) error) bool {
	faultsEnd, _ := s.ctx.Deadline()
	for {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		err := step(ctx)
		cancel()
		if err == nil {
			return true
		}
		if time.Since(faultsEnd) > operatorPatience {
			s.record.Failf(workload.Progress, time.Now(), nil, "an operator cannot %s, %v after the last fault: %v", what, operatorPatience, err)
			return false
		}
		time.Sleep(2 * time.Second)
	}
}

// awaitUploads waits until the last repair is complete: each upload is on a majority again. Before
// that, one more lost disk would be the loss of most. It returns false if the faults end first.
func (s *strike) awaitUploads() bool {
	for {
		copies := map[archives.Hash]int{}
		for _, one := range s.allServers() {
			if store, started := one.uploads.Load().(archives.Store); started {
				hashes, _ := store.List() // one in memory cannot fail
				for _, hash := range hashes {
					copies[hash]++
				}
			}
		}
		if !slices.Contains(slices.Collect(maps.Values(copies)), 1) {
			return true
		}
		if !sleep(s.ctx, time.Second) {
			return false
		}
	}
}

// allVote returns an error while a server lacks its vote. A successor can take the vote of a third
// server that is down. Until that has it back, the loss of one disk would leave no majority.
func (s *strike) allVote(context.Context) error {
	for _, one := range s.allServers() {
		n := one.node.Load()
		if n == nil || slices.ContainsFunc(n.Members(), func(m *musterv1.ClusterMember) bool { return !m.Voter }) {
			return fmt.Errorf("%s is down, or lists a server without a vote", one.name)
		}
	}
	return nil
}

// serverID returns the id that Raft's configuration has for a server.
func (s *strike) serverID(name string) (id string) {
	s.insist("find "+name, func(ctx context.Context) error {
		status, err := s.admin.Status(ctx, &musterv1.StatusRequest{})
		if err != nil {
			return err
		}
		for _, m := range status.GetMembers() {
			if id = m.GetServerId(); m.GetName() == name && status.GetLeader() != nil {
				return nil
			}
		}
		return errors.New("no leader lists it")
	})
	return id
}
