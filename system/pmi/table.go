package pmi

import (
	"fmt"
	"sync"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/share"
)

const (
	// Bounds on the keys of a rank, of an attempt and of the leader. Each key and each rank counts
	// with overhead.
	maxRankBytes, maxAttemptBytes, maxBytes = 1 << 20, 64 << 20, 512 << 20
	overhead                                = 64
	// maxRanks bounds the work of a check.
	maxRanks = 1 << 17
	// pageBytes is the size at which a reply is full.
	pageBytes = 48 << 10

	cannotContinue = "MPI cannot continue: "
	notCurrent     = cannotContinue + "this run is not part of the present attempt; ranks that start again need --restart all"
	restartWarning = "this is an MPI program, whose ranks cannot start again alone: use --restart all in place of --restart rank"
)

// State is what a Table reads of the replicated state and the sessions.
type State interface {
	PMIAttempt(generation uint64) (fsm.PMIAttempt, bool)
	PMIRun(generation uint64, rank uint32) fsm.PMIRun
	// Attached reports whether a host has a session.
	Attached(host *musterv1.ProcRef) bool
}

// Table has the attempts that use PMI. Safe for concurrent use.
type Table struct {
	state State
	used  chan struct{} // wakes Run
	teams share.Table

	mu       sync.Mutex
	attempts map[uint64]*attempt // by generation
	bytes    int
}

// NewTable returns an empty Table. Run must run as long as it is used.
func NewTable(state State) *Table {
	return &Table{state: state, used: make(chan struct{}, 1), attempts: map[uint64]*attempt{}}
}

// Report applies a valid report from the session of its host. send gets the reply, and later ones.
// It must not block.
func (t *Table) Report(r *musterv1.PMIReport, send func(*musterv1.PMIReply)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	of, current := t.state.PMIAttempt(r.Generation)
	for _, rank := range r.Ranks {
		run := t.state.PMIRun(r.Generation, rank.Rank)
		current = current && run.Host != nil && run.Host.Rank == r.Host.Rank && run.Order == rank.Order && run.Order >= max(of.Number, 1)
	}
	if !current { // the same reply for a world that does not exist, and no effect on one that does
		send(&musterv1.PMIReply{Id: r.Id, Acknowledges: true, Failure: notCurrent})
		return
	}
	a := t.attempt(r.Generation, of)
	h := &host{id: r.Id, send: send, cursor: r.Cursor}
	warning := ""
	for _, rank := range r.Ranks {
		if a.failure == "" && of.RestartsAlone && rank.Rank == 0 && a.ranks[0].order == 0 {
			warning = restartWarning
		}
		t.add(a, r.Host.Rank, rank)
	}
	delete(a.hosts, r.Host.Rank) // it gets the keys with its acknowledgement
	t.advance(a)
	a.hosts[r.Host.Rank] = h
	reply := a.reply(h)
	reply.Acknowledges, reply.Warning = true, warning
	send(reply)
}

// attempt returns the present attempt of a world, which may be new.
func (t *Table) attempt(generation uint64, of fsm.PMIAttempt) *attempt {
	a := t.attempts[generation]
	if a != nil && a.number == of.Number && a.size == of.Size {
		return a
	}
	if a != nil {
		t.fail(a, notCurrent)
	}
	a = &attempt{number: of.Number, size: of.Size, behind: of.Size, team: fsm.Rights{Team: of.Team, Shares: of.Team != ""}, hosts: map[uint32]*host{}}
	t.attempts[generation] = a
	if of.Size > maxRanks {
		t.fail(a, fmt.Sprintf(cannotContinue+"the job has more than %d ranks", maxRanks))
	} else if t.charge(a, int(of.Size)*overhead) {
		a.ranks = make([]rank, of.Size)
	}
	select {
	case t.used <- struct{}{}:
	default:
	}
	return a
}

// add stores what a host reports of a rank, except for what it has reported before.
func (t *Table) add(a *attempt, host uint32, report *musterv1.PMIRank) {
	if a.failure != "" {
		return
	}
	r := &a.ranks[report.Rank]
	if r.order != 0 && r.order != report.Order {
		t.fail(a, fmt.Sprintf(cannotContinue+"rank %d was started again alone; use --restart all", report.Rank))
		return
	}
	if r.order, r.host = report.Order, host; report.FirstKey > r.keys {
		t.fail(a, fmt.Sprintf(cannotContinue+"the host of rank %d has left out keys", report.Rank))
		return
	}
	for _, key := range report.Keys[min(int(r.keys-report.FirstKey), len(report.Keys)):] {
		r.keys, r.bytes, a.abandoned = r.keys+1, r.bytes+sizeOf(key), 0 // a host may take long to send all again
		switch {
		case r.bytes > maxRankBytes:
			t.fail(a, fmt.Sprintf(cannotContinue+"rank %d has more than %d MiB of PMI keys", report.Rank, maxRankBytes>>20))
		case key.Round <= r.entered:
			t.fail(a, fmt.Sprintf(cannotContinue+"the host of rank %d has sent a key after its barrier", report.Rank))
		}
		if !t.charge(a, sizeOf(key)) {
			return
		}
		a.pending = append(a.pending, key)
	}
	if report.Entered > r.entered {
		if r.entered == a.complete {
			a.behind--
		}
		r.entered = report.Entered
	}
}

// advance completes the rounds that all ranks have entered, and releases the hosts that wait.
func (t *Table) advance(a *attempt) {
	if a.failure != "" || a.behind > 0 {
		return
	}
	a.completeRounds()
	for _, h := range a.hosts {
		if h.cursor != nil {
			h.send(a.reply(h))
		}
	}
}

// charge counts bytes for an attempt, or fails it.
func (t *Table) charge(a *attempt, bytes int) bool {
	switch {
	case a.failure != "":
	case a.bytes+bytes > maxAttemptBytes:
		t.fail(a, fmt.Sprintf(cannotContinue+"the job has more than %d MiB of PMI keys", maxAttemptBytes>>20))
	case t.bytes+bytes > maxBytes || !t.teams.Take(a.team, bytes, maxBytes):
		t.fail(a, cannotContinue+"the leader has no room for more PMI keys; try again when other MPI programs have ended")
	default:
		a.bytes, t.bytes = a.bytes+bytes, t.bytes+bytes
	}
	return a.failure == ""
}

// fail frees the keys of an attempt, and fails the ranks that wait.
func (t *Table) fail(a *attempt, why string) {
	t.bytes -= a.bytes
	t.teams.Release(a.team, a.bytes)
	a.failure, a.bytes, a.ranks, a.pending, a.published = why, 0, nil, nil, nil
	for _, h := range a.hosts {
		if h.cursor != nil {
			h.send(a.reply(h))
		}
	}
}
