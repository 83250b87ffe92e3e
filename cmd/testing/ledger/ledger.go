package ledger

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"time"

	"github.com/hashicorp/raft"
)

// Entry is an entry, and the log that ends with it.
type Entry struct {
	raft.Log
	Previous    *Entry
	Members     Members // by the latest configuration of the log
	membersFrom uint64  // the index of that configuration
	LastCommand uint64  // the index of the log's last entry for the state machine
}

var emptyLog = &Entry{}

func (e *Entry) String() string { return fmt.Sprintf("%d/%d", e.Index, e.Term) }

// UpTo returns the part of the log that ends at an index, or the whole if it is shorter.
func (e *Entry) UpTo(index uint64) *Entry {
	for e.Index > index {
		e = e.Previous
	}
	return e
}

// Extends reports whether a log begins with another.
func (e *Entry) Extends(prefix *Entry) bool {
	return prefix == emptyLog || e.UpTo(prefix.Index) == prefix
}

func (e *Entry) isOlderThan(other *Entry) bool {
	return cmp.Or(cmp.Compare(e.Term, other.Term), cmp.Compare(e.Index, other.Index)) < 0
}

// Members has the names of the members, and whether each has a vote.
type Members map[string]bool

func (l *Ledger) membersOf(c raft.Configuration) Members {
	m := Members{}
	for _, s := range c.Servers {
		m[l.Name(string(s.ID))] = s.Suffrage == raft.Voter
	}
	return m
}

// HasMajority reports whether most voters agree.
func (m Members) HasMajority(agrees func(voter string) bool) bool {
	lead := 0
	for name, isVoter := range m {
		switch {
		case isVoter && agrees(name):
			lead++
		case isVoter:
			lead--
		}
	}
	return lead > 0
}

// Term is what has happened in one term. Its maps are by the names of servers.
type Term struct {
	Entered   map[string]*Entry // the log with which a server has entered the term
	Votes     map[string]string
	leader    string
	Log       *Entry               // of the leader
	stored    map[string]uint64    // how far a server has stored that log during the term
	committed *Entry               // by the leader
	Followed  map[string]time.Time // when a server last accepted a message of the leader
}

// IsLedByNoOtherThan is also true while the term has no leader.
func (t *Term) IsLedByNoOtherThan(name string) bool { return t.leader == "" || t.leader == name }

// The situations that a ledger reports.
const (
	ElectionWon    = "elections"
	MembersChanged = "changes of the members"
	SuffixDeleted  = "conflicting suffixes"
)

// Config connects a ledger to its run.
type Config struct {
	// Name returns the name of the disk of a server.
	Name  func(serverID string) string
	Note  func(format string, args ...any)
	Reach func(situation string)
	// Fail reports a violation, and must not return.
	Fail func(check, format string, args ...any)
}

// Ledger is the history of all disks. It gets each write before the disk changes.
type Ledger struct {
	Config
	// Committed is the last entry that a server has treated as committed.
	Committed *Entry

	entries map[[2]uint64]*Entry // by index and term
	terms   map[uint64]*Term
}

// New returns the ledger of a cluster that has stored nothing.
func New(cfg Config) *Ledger {
	return &Ledger{Config: cfg, Committed: emptyLog, entries: map[[2]uint64]*Entry{{}: emptyLog}, terms: map[uint64]*Term{}}
}

// Term returns the record of a term, which may be empty.
func (l *Ledger) Term(number uint64) *Term {
	if l.terms[number] == nil {
		l.terms[number] = &Term{
			Entered: map[string]*Entry{}, Votes: map[string]string{}, stored: map[string]uint64{}, Followed: map[string]time.Time{},
			Log: emptyLog, committed: emptyLog,
		}
	}
	return l.terms[number]
}

// Entry returns an entry to which a server refers.
func (l *Ledger) Entry(server string, index, term uint64) *Entry {
	e := l.entries[[2]uint64{index, term}]
	if e == nil {
		l.Fail("log", "%s refers to the entry %d/%d, which no disk has stored", server, index, term)
	}
	return e
}

func (l *Ledger) storeTerm(d *Disk, term uint64) {
	l.Note("%s stores the term %d", d.Name, term)
	if term < d.Term {
		l.Fail("term", "%s stores the term %d after %d", d.Name, term, d.Term)
	}
	if term > d.Term {
		l.Term(term).Entered[d.Name] = d.End()
	}
}

func (l *Ledger) storeVote(d *Disk, term uint64, candidate string) {
	l.Note("%s votes for %s in term %d", d.Name, candidate, term)
	t := l.Term(term)
	earlier, hasVoted := t.Votes[d.Name]
	switch log := t.Entered[candidate]; {
	case hasVoted && earlier != candidate:
		l.Fail("vote", "%s votes for %s and %s in term %d", d.Name, earlier, candidate, term)
	case term != d.Term || log == nil:
		l.Fail("vote", "%s votes for %s in term %d, which is not the stored term of both", d.Name, candidate, term)
	case log.isOlderThan(d.End()):
		l.Fail("vote", "%s with the log %v votes for %s with %v", d.Name, d.End(), candidate, log)
	}
	t.Votes[d.Name] = candidate
}

// Lead checks a server that acts as the leader of a term.
func (l *Ledger) Lead(name string, term uint64) *Term {
	t := l.Term(term)
	if t.leader == name {
		return t
	}
	if t.leader != "" {
		l.Fail("leader", "%s and %s lead in term %d", t.leader, name, term)
	}
	log := t.Entered[name]
	if log == nil || !log.Members[name] || !log.Members.HasMajority(func(voter string) bool { return t.Votes[voter] == name }) {
		l.Fail("leader", "%s leads in term %d, but is no voter with a majority: the votes are %v", name, term, t.Votes)
	}
	for number, earlier := range l.terms {
		if number < term && !log.Extends(earlier.committed) {
			l.Fail("leader", "%s leads in term %d without the committed entry %v", name, term, earlier.committed)
		}
	}
	t.leader, t.Log = name, log
	l.Reach(ElectionWon)
	return t
}

func (l *Ledger) storeEntry(d *Disk, stored *raft.Log) *Entry {
	l.Note("%s stores %d/%d %v", d.Name, stored.Index, stored.Term, stored.Type)
	e := l.entries[[2]uint64{stored.Index, stored.Term}]
	if e == nil || e.Type != stored.Type || !bytes.Equal(e.Data, stored.Data) {
		e = l.create(d, stored)
	}
	previous := d.snapshotEnd()
	if len(d.log) > 0 {
		previous = d.log[len(d.log)-1]
	}
	if isRepeated := d.entry(e.Index) == e; !isRepeated && e.Previous != previous {
		l.Fail("log", "%s stores %v after %v, but it follows %v", d.Name, e, previous, e.Previous)
	}
	l.noteStored(d, e)
	return e
}

// create adds an entry to the tree. A leader stores its entries before it sends them, so the first
// disk with an entry is that of its author.
func (l *Ledger) create(d *Disk, stored *raft.Log) *Entry {
	t := l.Term(stored.Term)
	switch isBootstrap := len(l.entries) == 1; {
	case isBootstrap:
	case stored.Type == raft.LogNoop:
		l.Lead(d.Name, stored.Term)
	case t.leader != d.Name || d.Term != stored.Term:
		l.Fail("author", "%s creates %d/%d, but does not lead in that term", d.Name, stored.Index, stored.Term)
	}
	e := &Entry{Log: *stored, Previous: t.Log, Members: t.Log.Members, membersFrom: t.Log.membersFrom, LastCommand: t.Log.LastCommand}
	if e.Index != t.Log.Index+1 {
		l.Fail("log", "%s creates %v after %v", d.Name, e, t.Log)
	}
	switch e.Type {
	case raft.LogCommand:
		e.LastCommand = e.Index
	case raft.LogConfiguration:
		e.Members, e.membersFrom = l.membersOf(raft.DecodeConfiguration(e.Data)), e.Index
		l.checkChange(d, e)
	}
	t.Log, l.entries[[2]uint64{e.Index, e.Term}] = e, e
	return e
}

// checkChange requires that a change of the members follows the commit of the one before it, and
// of an entry of its own term. Otherwise two configurations could have separate majorities.
func (l *Ledger) checkChange(d *Disk, change *Entry) {
	if change.Previous == emptyLog {
		return
	}
	l.Reach(MembersChanged)
	before := change.Previous
	for before.Type == raft.LogCommand {
		before = before.Previous
	}
	l.Commit(d.Name, before)
}

func (l *Ledger) noteStored(d *Disk, e *Entry) {
	if e.Term > d.Term {
		l.Fail("term", "%s stores %v in term %d", d.Name, e, d.Term)
	}
	if t := l.Term(d.Term); e.Term == d.Term {
		t.stored[d.Name] = max(t.stored[d.Name], e.Index)
	}
}

func (l *Ledger) deleteEntries(d *Disk, first, last uint64) {
	l.Note("%s deletes %d to %d", d.Name, first, last)
	begin, end := d.Bounds()
	lost := d.entry(max(first, begin, d.snapshotEnd().Index+1))
	if isCompaction := lost == nil || lost.Index > last; isCompaction {
		return
	}
	l.Reach(SuffixDeleted)
	if last < end {
		l.Fail("deletion", "%s deletes %v, which no snapshot has, and keeps later entries", d.Name, lost)
	}
	if l.Term(d.Term).Log.Extends(lost) {
		l.Fail("deletion", "%s deletes %v, which the leader of its term %d has", d.Name, lost, d.Term)
	}
}

// storeSnapshot returns the last entry of a snapshot.
func (l *Ledger) storeSnapshot(d *Disk, meta raft.SnapshotMeta) *Entry {
	e := l.Entry(d.Name, meta.Index, meta.Term)
	l.Note("%s stores a snapshot up to %v", d.Name, e)
	l.Commit(d.Name, e)
	if members := l.membersOf(meta.Configuration); !maps.Equal(members, e.Members) || meta.ConfigurationIndex != e.membersFrom {
		l.Fail("snapshot", "the snapshot %v of %s has the members %v of index %d, instead of %v of index %d",
			e, d.Name, members, meta.ConfigurationIndex, e.Members, e.membersFrom)
	}
	l.noteStored(d, e)
	return e
}

// Commit checks an entry that a server treats as committed.
func (l *Ledger) Commit(server string, e *Entry) {
	if l.Committed.Extends(e) {
		return
	}
	if !e.Extends(l.Committed) {
		l.Fail("commit", "%s treats %v as committed, which conflicts with the committed log %v", server, e, l.Committed)
	}
	for number, t := range l.terms {
		if t.commits(number, e) {
			l.Committed, t.committed = e, e
		}
	}
	if l.Committed != e {
		l.Fail("commit", "%s treats %v as committed, but no leader has a majority for it", server, e)
	}
}

// commits reports whether a majority has stored an entry during a term, together with one of that
// term. The leader counts by its latest configuration, which may be any since then.
func (t *Term) commits(number uint64, e *Entry) bool {
	if number < e.Term || t.leader == "" || !t.Log.Extends(e) {
		return false
	}
	// An only voter commits the promotion of a second one alone. Each majority of two includes it.
	if e.Term == number && e.Previous.Members.HasMajority(func(voter string) bool { return voter == t.leader }) {
		return true
	}
	for later := t.Log; later.Term == number && later.Index >= e.Index; later = later.Previous {
		if later.Members.HasMajority(func(voter string) bool { return t.stored[voter] >= e.Index }) {
			return true
		}
	}
	return false
}

// IsFollowedSince reports whether a majority has accepted a message of the leader since a time, by
// the members of an entry or of any later one.
func (t *Term) IsFollowedSince(began time.Time, from *Entry) bool {
	follows := func(voter string) bool { return voter == t.leader || !t.Followed[voter].Before(began) }
	for e := t.Log; e.Index >= from.Index; e = e.Previous {
		if e.Members.HasMajority(follows) {
			return true
		}
	}
	return false
}
