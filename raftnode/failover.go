package raftnode

import (
	"context"
	"errors"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"muster/raftnode/storage"
)

// Raft detects a crashed leader by missing heartbeats, after one to three election timeouts. The
// kernel knows at once: it closes the connections of a dead process and refuses new ones. A voter
// that sees both suspects the leader, and asks the other voters with Raft's own pre-vote whether
// they do, too. If a majority does, the voter stands for election at once.
//
// A voter that is wrong changes nothing, because no majority agrees and nothing is written. Two
// voters that suspect the leader at the same time do not compete: the one with the shorter log, or
// with equal logs the greater id, yields.
//
// A leader that hangs or is cut off refuses no connection. A voter suspects it after one timeout of
// silence, unless it answers a probe. By then its own lease has ended, so it is due to step down.
// If it answers, and whenever the voters disagree, Raft's timers decide.

const (
	// preVoteInterval separates two rounds of pre-votes. The first interval is shorter, because the
	// other voter is about to detect the crash as well, and each one doubles.
	preVoteInterval      = 20 * time.Millisecond
	firstPreVoteInterval = 4 * time.Millisecond
	// preVoteShare is the part of the timeout that a round waits: at least two round trips.
	preVoteShare = 5
	// exitTimeout limits finding out whether the leader's process has exited. A port that is being
	// closed resets the first probe, so the second follows at once, and others after exitInterval.
	exitTimeout  = 250 * time.Millisecond
	exitInterval = 2 * time.Millisecond
	// probeShare is the last part of the timeout, in which a silent leader may answer a probe.
	probeShare = 2
	// stepDownTime extends the probe, so that a leader that is cut off steps down first. Raft checks
	// its lease at most every 10 ms.
	stepDownTime = 15 * time.Millisecond
	// electionTimeout limits handing Raft the order to stand for election.
	electionTimeout = 100 * time.Millisecond
)

// failover replaces a lost leader without waiting for Raft's timers. Its run goroutine alone
// suspects leaders and requests pre-votes; other goroutines answer the pre-votes of other voters.
type failover struct {
	n           *Node
	disconnects chan process
	agreed      chan struct{} // capacity one: a voter that must yield suspects the leader, too

	mu        sync.Mutex
	suspected *suspicion // nil without one
	stoodFor  suspicion  // the last one after which this node stood for election
	granted   preVote    // the last one
}

// process is one process of a server.
type process struct {
	server string
	id     uint64
}

// suspicion is that the leader of a term has crashed, hangs or is cut off.
type suspicion struct {
	leader string // server id
	term   uint64
	since  time.Time
	silent bool // its process may still run
}

func (s suspicion) same(o suspicion) bool { return s.leader == o.leader && s.term == o.term }

// preVote is one that this node has granted. Until it expires, the node neither stands for election
// nor grants another in the same term. The candidate may lead the next term already, and crash.
type preVote struct {
	term      uint64
	expires   time.Time
	candidate string // server id
}

func (v preVote) binds(term uint64) bool { return v.term == term && time.Now().Before(v.expires) }

// disconnected reports that a server has closed a connection. It never blocks.
//
// Only the leader counts. A pre-vote can find a connection to an earlier process of the candidate
// closed. Examined after the election, that would put the new leader under suspicion.
func (f *failover) disconnected(server string, id uint64) {
	r := f.n.raft.Load()
	if r == nil {
		return
	}
	if _, leader := r.LeaderWithID(); string(leader) != server {
		return
	}
	select {
	case f.disconnects <- process{server, id}:
	default:
	}
}

// run examines closed connections and silence until the node stops.
func (f *failover) run() {
	silence := time.NewTimer(0)
	defer silence.Stop()
	for {
		select {
		case <-silence.C:
			silence.Reset(f.examineSilence())
		case p := <-f.disconnects:
			f.examine(p)
		case <-f.n.ctx.Done():
			return
		}
	}
}

// examine suspects the leader if it closed the connection and its process has exited.
func (f *failover) examine(p process) {
	r := f.n.raft.Load()
	_, leader := r.LeaderWithID()
	s := suspicion{leader: string(leader), term: r.CurrentTerm(), since: time.Now()}
	if s.leader != p.server || !f.isOpen(r, s) || !f.hasExited(p) {
		return
	}
	f.n.logger.Info("the leader's process has exited: asking the other voters", "leader", s.leader, "term", s.term)
	f.campaign(r, s, "has crashed")
}

// examineSilence suspects a leader that sends nothing for a timeout. It returns the time until the
// next check. A check that comes late gives the probe its full time, since this node or the whole
// machine may have been paused.
func (f *failover) examineSilence() time.Duration {
	r, probe := f.n.raft.Load(), f.n.cfg.Timeout/probeShare
	usual := f.n.cfg.Timeout - probe
	_, leader := r.LeaderWithID()
	s := suspicion{leader: string(leader), term: r.CurrentTerm(), since: r.LastContact(), silent: true}
	if left := time.Until(s.since.Add(usual)); left > 0 {
		return left
	}
	// A candidate that was ordered to stand and has lost notes the winner, and never forgets it. It
	// would refuse every pre-vote after the death of that leader. Another order clears the note.
	if s.leader != "" && r.State() == raft.Candidate {
		f.stand(r, "this candidate has lost to a leader that is silent")
	}
	if s.leader != "" && f.isOpen(r, s) && !f.answers(s.leader, probe+stepDownTime) && f.isOpen(r, s) {
		f.n.logger.Info("the leader is silent: asking the other voters", "leader", s.leader, "term", s.term)
		f.campaign(r, s, "is silent")
	}
	return usual
}

// answers reports whether a server answers a probe in time. Otherwise it takes all that time.
func (f *failover) answers(server string, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(f.n.ctx, limit)
	defer cancel()
	if w, err := f.n.network.ProbeLatest(ctx, storage.NodeName(server)); err == nil && w.GetServerId() == server {
		return true
	}
	<-ctx.Done()
	return false
}

// campaign requests pre-votes until a leader is found, by this node or by Raft.
func (f *failover) campaign(r *engine, s suspicion, what string) {
	f.suspect(&s)
	defer f.suspect(nil)
	for interval := firstPreVoteInterval; f.isOpen(r, s) && f.n.ctx.Err() == nil; interval = min(2*interval, preVoteInterval) {
		round := time.Now()
		if f.mayStand(s, false) && f.hasMajority(r, s) && f.isOpen(r, s) && f.mayStand(s, true) {
			f.stand(r, "a majority agrees that the leader "+what)
			return
		}
		select {
		case <-time.After(interval - time.Since(round)):
		case <-f.agreed:
		case <-f.n.ctx.Done():
		}
	}
}

// isOpen reports whether a suspicion is undecided: this node is a voter, still follows that leader
// in that term, and has received nothing from it since.
func (f *failover) isOpen(r *engine, s suspicion) bool {
	_, leader := r.LeaderWithID()
	return r.State() == raft.Follower && string(leader) == s.leader && r.CurrentTerm() == s.term && !r.LastContact().After(s.since) &&
		slices.Contains(f.n.voters(), f.n.storage.Identity().ServerID)
}

// hasExited reports whether a process has exited: no process listens at the address of its node, or
// the same server runs in another process. Another server at that address proves nothing.
func (f *failover) hasExited(p process) bool {
	ctx, cancel := context.WithTimeout(f.n.ctx, exitTimeout)
	defer cancel()
	for pause := time.Duration(0); ctx.Err() == nil; pause = exitInterval {
		w, err := f.n.network.ProbeLatest(ctx, storage.NodeName(p.server))
		switch {
		case errors.Is(err, syscall.ECONNREFUSED):
			return true
		case err == nil:
			return w.GetServerId() == p.server && w.GetProcessId() != p.id
		}
		f.n.sleep(pause)
	}
	return false
}

func (f *failover) suspect(s *suspicion) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.suspected = s
}

// mayStand reports whether this node may stand for election in place of a leader: its disk works
// and has lost nothing, it has granted no pre-vote, and it has not stood before. If stands is true,
// it now does.
func (f *failover) mayStand(s suspicion, stands bool) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.n.fence.MayLead() || f.n.isInDoubt() || f.granted.binds(s.term) || f.stoodFor.same(s) {
		return false
	}
	if stands {
		f.stoodFor = s
	}
	return true
}

// hasMajority requests pre-votes from the other voters, and reports whether a majority grants them.
func (f *failover) hasMajority(r *engine, s suspicion) bool {
	index, term, err := f.n.storage.LastEntry()
	if err != nil {
		return false
	}
	self := f.n.storage.Identity().ServerID
	voters := f.n.voters()
	majority := len(voters)/2 + 1
	others := slices.DeleteFunc(voters, func(id string) bool { return id == self || id == s.leader })
	responses := make(chan bool, len(others))
	for _, id := range others {
		f.n.logger.Debug("requesting a pre-vote", "server", id)
		f.n.spawn(func() {
			var resp raft.RequestPreVoteResponse
			err := r.transport.RequestPreVote(raft.ServerID(id), raft.ServerAddress(id), &raft.RequestPreVoteRequest{
				RPCHeader: r.transport.Header(), Term: s.term + 1, LastLogIndex: index, LastLogTerm: term,
			}, &resp)
			responses <- err == nil && resp.Granted
		})
	}
	timeout := time.After(f.n.cfg.Timeout / preVoteShare)
	granted := 1
	for range others {
		if granted >= majority {
			break
		}
		select {
		case yes := <-responses:
			if yes {
				granted++
			}
		case <-timeout:
			return false
		}
	}
	return granted >= majority
}

// stand makes Raft stand for election, as if the leader had asked it to.
func (f *failover) stand(r *engine, why string) {
	ctx, cancel := context.WithTimeout(f.n.ctx, electionTimeout)
	defer cancel()
	if err := r.transport.StandForElection(ctx); err != nil {
		f.n.logger.Warn("Raft is busy and does not stand for election: its timer will decide", "error", err)
		return
	}
	f.n.logger.Info("standing for election: " + why)
}

// standAlone makes the only voter of a cluster stand for election when it has started. No other
// leader can exist, so there is nothing to wait for, unless its log is in doubt.
func (f *failover) standAlone() {
	isAlone := slices.Equal(f.n.voters(), []string{f.n.storage.Identity().ServerID})
	if isAlone && f.n.fence.MayLead() && !f.n.isInDoubt() {
		f.stand(f.n.raft.Load(), "this node is the only voter")
	}
}

// answerPreVote answers another voter's pre-vote while this node suspects the leader of the same
// term. If ok is false, Raft must answer it.
func (f *failover) answerPreVote(q *raft.RequestPreVoteRequest) (granted, ok bool) {
	r := f.n.raft.Load()
	if r == nil {
		return false, false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.suspected
	if s == nil || q.Term != s.term+1 {
		return false, false
	}
	if f.stoodFor.same(*s) {
		return false, true
	}
	candidate := string(q.ID)
	if r.CurrentTerm() != s.term || r.State() != raft.Follower || !slices.Contains(f.n.voters(), candidate) {
		return false, false
	}
	if s.silent && r.LastContact().After(s.since) { // the leader is back
		return false, false
	}
	if f.granted.candidate != candidate && f.granted.binds(s.term) {
		return false, true
	}
	index, term, err := f.n.storage.LastEntry()
	if err != nil {
		return false, false
	}
	switch {
	case q.LastLogTerm != term:
		granted = q.LastLogTerm > term
	case q.LastLogIndex != index:
		granted = q.LastLogIndex > index
	default:
		granted = candidate < f.n.storage.Identity().ServerID
	}
	if granted {
		f.granted = preVote{s.term, time.Now().Add(f.n.cfg.Timeout), candidate}
	} else {
		signal(f.agreed) // that voter would now grant the pre-vote of this one
	}
	return granted, true
}

// hasPromised reports whether answerPreVote has just granted the pre-vote for this vote.
func (f *failover) hasPromised(q *raft.RequestVoteRequest) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.granted.candidate == string(q.ID) && f.granted.binds(q.Term-1)
}

// sleep returns after d, or when the node stops.
func (n *Node) sleep(d time.Duration) {
	if d <= 0 {
		return
	}
	select {
	case <-time.After(d):
	case <-n.ctx.Done():
	}
}
