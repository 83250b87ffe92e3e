package raftnode_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"muster/cmd/testing/ledger"
	"muster/raftnode"
	"muster/raftnode/peers"
	"muster/raftnode/storage"
)

// An operator changes the members at any moment of an episode, and prefers servers in trouble. A
// small cluster cannot recover from every fault, so a seed ends early in these cases:
//
//   - A majority is impossible without a damaged server.
//   - An only voter has lost a write. If a spare has that write, the voter must stay in doubt.

func (s *diskServer) address() string { return s.name + ":1" }

// addServer creates a machine, which the next supervise starts.
func (r *diskRun) addServer() *diskServer {
	r.machines++
	s := &diskServer{name: fmt.Sprint("n", r.machines), kind: oneOf(r.dice, storage.Bolt, storage.WAL)}
	s.dir = r.newDir(s)
	r.locked(func() { r.servers = append(r.servers, s) })
	return s
}

// introduce tells a server how to find the cluster.
func (r *diskRun) introduce(s *diskServer, cfg *raftnode.Config) {
	if slices.ContainsFunc(r.founders, func(p peers.Peer) bool { return p.Name == s.name }) {
		cfg.Peers = r.founders
		return
	}
	for _, other := range r.servers {
		if other != s {
			cfg.Join = append(cfg.Join, other.address())
		}
	}
	if len(cfg.Join) == 0 {
		cfg.Join = []string{r.founders[0].Address}
	}
}

// serverOf returns the machine of a server id; nil if it is retired.
func (r *diskRun) serverOf(id string) *diskServer {
	i := slices.IndexFunc(r.servers, func(s *diskServer) bool { return s.name == storage.NodeName(id) })
	if i < 0 {
		return nil
	}
	return r.servers[i]
}

// isAmong reports whether the machine is a member under any id.
func (s *diskServer) isAmong(members ledger.Members) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(members)), func(id string) bool { return storage.NodeName(id) == s.name })
}

// status is zero while no node runs.
func (s *diskServer) status() raftnode.Status {
	if p := s.process; p != nil && p.node != nil && p.isAlive() {
		return p.node.Status()
	}
	return raftnode.Status{}
}

// leader returns a process that believes that it leads, or nil.
func (r *diskRun) leader() *diskProcess {
	for _, s := range shuffled(r.dice, r.servers) {
		if s.status().Role == raftnode.RoleLeader {
			return s.process
		}
	}
	return nil
}

// drawMember returns one of a leader's members, and its machine. That is nil for one that is still
// joining, since an empty server rightly joins again after its removal.
func (r *diskRun) drawMember(leader *diskProcess) (raftnode.Server, *diskServer) {
	members := shuffled(r.dice, leader.node.Status().Servers)
	inTrouble := slices.IndexFunc(members, func(m raftnode.Server) bool {
		s := r.serverOf(m.ID)
		return s != nil && (!s.status().Serving || s.status().Problem != "")
	})
	member := members[0]
	if inTrouble >= 0 && r.chance(0.5) {
		member = members[inTrouble]
	}
	if s := r.serverOf(member.ID); s != nil && s.hasJoined {
		return member, s
	}
	return member, nil
}

// changeMembers begins one change, which may fail.
func (r *diskRun) changeMembers() {
	p := r.leader()
	if p == nil {
		return
	}
	member, s := r.drawMember(p)
	if s == nil {
		return
	}
	// SetVote would add a server that a repair has just removed.
	const moment = 40 * time.Millisecond
	mayGetVote := s.status().ServerID == member.ID && s.status().Serving && !s.isDismissed
	switch kind, size := r.below(10), len(p.node.Status().Servers); {
	case kind < 2:
		r.operate(p, "transfers to "+s.name, time.Second, func(ctx context.Context) error { return p.node.TransferLeadership(ctx, s.name) })
	case kind < 4 && member.Voter && s != p.diskServer:
		r.operate(p, "demotes "+s.name, moment, func(ctx context.Context) error { return p.node.SetVote(ctx, member.ID, false) })
	case kind < 7 && !member.Voter && mayGetVote:
		r.operate(p, "promotes "+s.name, moment, func(ctx context.Context) error { return p.node.SetVote(ctx, member.ID, true) })
	case kind == 7 && len(r.servers) < 5 && r.machines < 9:
		r.note("OPERATOR %s joins", r.addServer().name)
	case kind > 7 && size > 2:
		r.remove(p, s, member.ID, oneOf(r.dice, "", oneOf(r.dice, r.servers...).name))
	}
}

// operate makes a call in the background. It ends with the faults at the latest.
func (r *diskRun) operate(p *diskProcess, what string, limit time.Duration, call func(context.Context) error) {
	r.note("OPERATOR %s %s", p.name, what)
	ctx, cancel := context.WithTimeout(p.life, limit)
	r.calls = append(r.calls, cancel)
	go func() { r.note("%s %s: %v", p.name, what, call(ctx)) }()
}

func (r *diskRun) remove(p *diskProcess, s *diskServer, id, successor string) {
	s.isDismissed = true
	r.operate(p, fmt.Sprintf("replaces %s with %q", id, successor), 15*time.Second, func(ctx context.Context) error {
		err := p.node.Remove(ctx, id, successor)
		r.locked(func() {
			if err == nil && p.isAlive() && !s.isAmong(p.disk.End().Members) {
				r.reach(serverRemoved)
				s.removal = p.disk.End()
			}
		})
		return err
	})
}

// checkStayOut is called with each applied entry. The caller holds mu.
func (r *diskRun) checkStayOut(applied *ledger.Entry) {
	for _, s := range r.servers {
		if s.removal != nil && s.isAmong(applied.Members) && applied.Extends(s.removal) {
			r.fail("removed", "%s was removed by %v, but the members at %v are %v", s.name, s.removal, applied, applied.Members)
		}
	}
}

// strandChange cuts a leader off as it changes the members, so only its log has the change.
func (r *diskRun) strandChange(p *diskProcess) {
	member, s := r.drawMember(p)
	r.network.Isolate(p.name)
	if s == nil || s == p.diskServer {
		return
	}
	r.note("OPERATOR %s is cut off while it changes %s", p.name, s.name)
	r.reach(changeStranded)
	switch id := raft.ServerID(member.ID); {
	case r.chance(0.5):
		s.isDismissed = true
		p.node.Raft().RemoveServer(id, 0, time.Millisecond)
	case member.Voter:
		p.node.Raft().DemoteVoter(id, 0, time.Millisecond)
	case !s.isDismissed && s.status().ServerID == member.ID:
		p.node.Raft().AddVoter(id, raft.ServerAddress(id), 0, time.Millisecond)
	}
}

// configurations returns the members by each log that may win an election. The caller holds mu.
func (r *diskRun) configurations() []ledger.Members {
	all := []ledger.Members{r.ledger.Committed.Members}
	for _, s := range r.servers {
		if disk := r.disks[s.id]; disk != nil && disk.End().Extends(r.ledger.Committed) {
			all = append(all, disk.End().Members)
		}
	}
	return all
}

// needsDamagedServer reports whether a majority is impossible without really damaged files.
func (r *diskRun) needsDamagedServer() (isNeeded bool) {
	hasFiles := func(id string) bool {
		s := r.serverOf(id)
		if s == nil {
			return true // The others must not need a retired server.
		}
		return s.id == id && !(s.mayBeDamaged && s.isStandIn)
	}
	r.locked(func() {
		isNeeded = slices.ContainsFunc(r.configurations(), func(m ledger.Members) bool { return !m.HasMajority(hasFiles) })
	})
	return isNeeded
}

// rejoinIfAsked does what the alarm of a server asks for, if its repair was interrupted after the
// removal of its old id. A leader cannot tell that from an operator's removal.
func (r *diskRun) rejoinIfAsked(s *diskServer) {
	p := r.leader()
	if p == nil || s.isDismissed || s.isAmong(r.committed().Members) || !strings.Contains(s.status().Problem, "muster cluster rejoin") {
		return
	}
	r.reach(rejoinedByHand)
	r.operate(p, "rejoins "+s.name, time.Second, func(ctx context.Context) error {
		_, _, err := p.node.Rejoin(ctx, s.name)
		return err
	})
}

// hasLostOwnCommit reports whether a start lacks an entry that the server could commit alone, and
// that no other voter has. The caller holds mu.
func (p *diskProcess) hasLostOwnCommit(before *ledger.Entry) bool {
	isSelf := func(id string) bool { return id == p.disk.Name }
	for e := before; !p.disk.End().Extends(e); e = e.Previous {
		isWithVoter := slices.ContainsFunc(p.run.servers, func(s *diskServer) bool {
			disk := p.run.disks[s.id]
			return disk != nil && before.Members[s.id] && disk.End().Members[s.id] && disk.End().Extends(e)
		})
		wasAlone := e.Members.HasMajority(isSelf) || e.Previous.Members.HasMajority(isSelf)
		// If the log that is left names no other voter, it must take a spare's copy for committed.
		seemsAlone := p.disk.End().Members.HasMajority(isSelf) && p.run.isStored(e)
		if !isWithVoter && (wasAlone || seemsAlone) {
			return true
		}
	}
	return false
}

// isStored reports whether any server has an entry. The caller holds mu.
func (r *diskRun) isStored(e *ledger.Entry) bool {
	return slices.ContainsFunc(r.servers, func(s *diskServer) bool {
		disk := r.disks[s.id]
		return disk != nil && disk.End().Extends(e)
	})
}

// concludeLoss ends the seed of a voter that has lost such an entry. A silent spare blocks nobody,
// so the voter starts only when all others answer.
func (r *diskRun) concludeLoss(p *diskProcess, before *ledger.Entry) {
	r.endFaults()
	r.pass(latestMessage + time.Second)
	isSpareWithLoss := func(s *diskServer) (has bool) {
		status := s.status()
		r.locked(func() {
			disk, left := r.disks[s.id], p.disk.End()
			if disk == nil || status.ServerID != s.id || !status.Serving {
				return
			}
			_, isKnown := left.Members[s.id]
			has = isKnown && !disk.End().Members[s.id] && disk.End().Index > left.Index && before.Extends(disk.End())
		})
		return has
	}
	if slices.ContainsFunc(r.servers, isSpareWithLoss) {
		r.reach(onlyOnSpare)
		p.launch()
		r.pass(10 * time.Second) // It first gives silent servers a few seconds.
		if problem := p.status().Problem; !p.node.Stats().Files.InDoubt || !strings.Contains(problem, "muster server recover") {
			r.fail("spare", "only a spare has the last write of %s, whose alarm is %q", p.name, problem)
		}
	}
	r.endEarly("an only voter has lost a write")
}
