package raftnode_test

import (
	"bytes"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"muster/cmd/testing/ledger"
	"muster/raftnode"
)

// moment is a kind of write at which faults aim.
type moment int

const (
	usualWrite     moment = iota
	delicateWrite         // of a term, a vote or an own snapshot
	leaderWrite           // of a leader's first entry, or of its change of the members
	replacingWrite        // of a leader's snapshot, a deletion of the log's end, or the entries after that
)

// write takes its time, and then calls change with the run's mutex held. No write is instant, so
// the response to one message is on the wire before the next message changes the disk.
func (p *searchProcess) write(at moment, change func()) error {
	r := p.run
	r.aim(p, at)
	takes := time.Microsecond
	r.locked(func() { takes += max(0, time.Until(p.stalledUntil)) })
	if r.faulty.Load() {
		takes += r.upTo(r.writeTime)
	}
	p.sleep(takes)
	var err error
	if p.refuses(at) {
		r.note("FAULT the disk of %s refuses a write", p.name)
		r.reach(writeRefused)
		err = errFull
	} else {
		r.locked(change)
	}
	r.aim(p, at)
	return err
}

func (p *searchProcess) refuses(at moment) bool {
	r := p.run
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.strikes(diskErrors, 0.001+r.aimedShare(diskErrors, at, 0.003)) {
		p.fullUntil = time.Now().Add(1 + r.faultTime())
	}
	return p.isAlive() && time.Now().Before(p.fullUntil)
}

// searchLog is the storage.Backend of a process.
type searchLog struct {
	*searchProcess
	ledger.Reader
}

func (p *searchProcess) log() searchLog {
	return searchLog{p, ledger.Reader{Disk: p.own, Mutex: &p.run.mu}}
}

func (l searchLog) transact(at moment, change func()) error {
	l.writing <- struct{}{}
	defer func() { <-l.writing }()
	err := l.write(at, change)
	if err != nil && l.run.chance(0.3) { // bbolt shows a write whose last sync has failed
		l.run.locked(change)
	}
	return err
}

func (l searchLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

func (l searchLog) StoreLogs(entries []*raft.Log) error {
	at := usualWrite
	l.run.locked(func() {
		isAuthor := l.run.ledger.Term(entries[0].Term).IsLedByNoOtherThan(l.name)
		switch {
		case l.hasTruncated:
			at = replacingWrite
		case isAuthor && entries[0].Type != raft.LogCommand:
			at = leaderWrite
		}
		l.hasTruncated = false
	})
	l.checkRole(entries)
	return l.transact(at, func() { l.own.StoreEntries(entries) })
}

// checkRole requires that a candidate stores no configuration.
func (l searchLog) checkRole(entries []*raft.Log) {
	isRunning := l.process.Load() == l.searchProcess && l.isAlive()
	for _, e := range entries {
		if e.Type == raft.LogConfiguration && isRunning && l.node.Status().Role == raftnode.RoleCandidate {
			l.run.fail("members", "%s stores a configuration, but counts votes by the one before", l.name)
		}
	}
}

func (l searchLog) DeleteRange(first, last uint64) error {
	at := usualWrite
	l.run.locked(func() {
		if _, end := l.own.Bounds(); last >= end {
			at, l.hasTruncated = replacingWrite, true
		}
	})
	return l.transact(at, func() { l.own.DeleteEntries(first, last) })
}

func (l searchLog) SetUint64(_ []byte, term uint64) error {
	err := l.transact(delicateWrite, func() { l.own.StoreTerm(term) })
	l.run.locked(func() {
		if err == nil && l.isAlive() {
			l.syncedTerm = term
		}
	})
	return err
}

func (l searchLog) Set(key, value []byte) error {
	if string(key) != ledger.VoteKey { // The store writes the cluster id while it holds a mutex.
		l.run.locked(func() { l.own.Values[string(key)] = value })
		return nil
	}
	err := l.transact(delicateWrite, func() { l.own.Values[string(key)] = value })
	if err == nil {
		l.run.locked(l.own.CheckVote)
	}
	return err
}

// searchSnapshots is the raft.SnapshotStore of all processes of a server.
type searchSnapshots struct{ *searchServer }

func (s searchSnapshots) Create(
	v raft.SnapshotVersion, index, term uint64, c raft.Configuration, cIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	p := s.owner.Load()
	return searchSink{ledger.NewSnapshot(v, index, term, c, cIndex, p.storeSnapshot), p.run}, nil
}

func (s searchSnapshots) List() ([]*raft.SnapshotMeta, error) { return s.owner.Load().log().List() }

func (s searchSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	return s.owner.Load().log().Open(id)
}

type searchSink struct {
	*ledger.Snapshot
	run *seedRun
}

func (s searchSink) Write(data []byte) (int, error) {
	if s.run.strikes(diskErrors, 0.01) {
		return 0, errFull
	}
	return s.Snapshot.Write(data)
}

// storeSnapshot also requires that a snapshot has the state of its last entry.
func (p *searchProcess) storeSnapshot(s *ledger.Snapshot) error {
	p.pause(0.1)
	at := delicateWrite
	if isInstalled := s.Meta.Index > p.machine.read().Index; isInstalled {
		at = replacingWrite
	}
	return p.write(at, func() {
		p.own.StoreSnapshot(s)
		state, _ := decodeTally(bytes.NewReader(s.Bytes()))
		if p.isAlive() && state.Index != s.End.LastCommand {
			p.run.fail("snapshot", "the snapshot %v of %s has the state at %d", s.End, p.name, state.Index)
		}
	})
}
