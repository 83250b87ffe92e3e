package raftnode_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"muster/cmd/testing/ledger"
	"muster/cmd/testing/replay"
	musterv1 "muster/proto/muster/v1"
	"muster/raftnode"
	"muster/raftnode/internal/diskhook"
	"muster/raftnode/raftnodetest"
	"muster/raftnode/storage"
)

// A process that dies loses its sockets, and the next one gets a copy of its files. The ledger
// knows servers by their ids, so a repaired node has a new disk there.

// diskServer is a machine.
type diskServer struct {
	name                         string
	kind                         storage.LogKind
	dir                          string
	process                      *diskProcess // nil while none runs
	id                           string       // of the server that its last start has found
	isStandIn                    bool         // at its last start
	hasJoined                    bool
	snapshotIndex, lastWriteFrom uint64 // of the newest snapshot, and of the first entry of the last write
	diedAt                       time.Time
	restartPause                 time.Duration // after that
	isHeldDown                   bool
	mayBeDamaged                 bool
	isCovered                    bool // a snapshot covers all its damage
	faults                       writeFaults
	readFault                    readFault
	isDismissed                  bool          // the operator has tried to remove it
	removal                      *ledger.Entry // a log without it, after the operator has succeeded
}

// diskProcess is one process of a server, and its state machine.
type diskProcess struct {
	*diskServer
	run      *diskRun
	dir      string
	sockets  *raftnodetest.Sockets
	life     context.Context
	endLife  context.CancelFunc
	store    *storage.Store
	node     *raftnode.Node // nil if it has died during its start
	disk     *ledger.Disk   // nil until the store is open, and for a stand-in
	unsynced unsynced
	state    tally

	hasFailedRead    bool
	damagedMetaPages []byte // see damageOpenMetaPage
}

func (r *diskRun) newDir(s *diskServer) string {
	return filepath.Join(replay.FilesDir, fmt.Sprint(s.name, ".", len(r.processes)))
}

func (r *diskRun) start(s *diskServer) {
	p := &diskProcess{diskServer: s, run: r, dir: s.dir, sockets: r.network.NewSockets(s.address())}
	p.life, p.endLife = context.WithCancel(context.Background())
	r.locked(func() { s.process, r.processes[p.dir] = p, p })
	r.note("%s starts with %s in %s", s.name, s.kind, p.dir)
	var err error
	p.store, err = storage.OpenForRepair(p.dir, s.name, s.kind)
	if !p.isAlive() {
		return
	}
	if err != nil {
		r.locked(func() { p.checkExit(err) })
		p.die()
		s.restartPause = 500 * time.Millisecond
		return
	}
	if damage, times := p.store.Damaged(); times > 0 && !s.mayBeDamaged && !p.hasFailedRead {
		r.fail("sound", "%s finds damage at its start: %v", s.name, damage)
	}
	if damage, _ := p.store.Damaged(); damage != nil && s.isCovered {
		r.fail("covered", "%s needs a repair although its snapshot covers the damage: %v", s.name, damage)
	}
	s.isStandIn = p.store.IsStandIn()
	var before *ledger.Entry
	var isLost bool
	if !s.isStandIn {
		r.locked(func() {
			before = p.reload()
			isLost = p.store.Identity().Doubt != nil && p.hasLostOwnCommit(before)
		})
	}
	if isLost {
		r.concludeLoss(p, before)
	}
	p.launch()
}

func (p *diskProcess) launch() {
	p.store.OnDamage(p.exit)
	node, err := raftnode.Start(p.config())
	p.run.must(err)
	p.node = node
	go p.serve()
}

// checkExit judges the error of a start. The caller holds run.mu.
func (p *diskProcess) checkExit(err error) {
	r := p.run
	r.note("%s does not start: %v", p.name, err)
	switch {
	case p.hasFailedRead: // Its service manager tries again.
	case p.mayBeDamaged && len(r.disks[p.id].End().Members) == 1:
		r.endEarly("the only server is damaged")
	default:
		r.fail("starts", "%s does not start: %v", p.name, err)
	}
}

func (p *diskProcess) config() raftnode.Config {
	cfg := raftnode.Config{
		Name: p.name, Advertise: p.address(), Storage: p.store, Listener: p.sockets.Listen(), Dial: p.sockets.Dial, Machine: p,
		TermStart:    func() *musterv1.TermStart { return &musterv1.TermStart{} },
		Logger:       diskLogger{hclog.NewNullLogger(), p},
		TrailingLogs: p.run.trailingLogs, SnapshotBytes: p.run.snapshotBytes, MinFree: -1,
	}
	p.run.introduce(p.diskServer, &cfg)
	return cfg
}

// reload shows the ledger what a start has found. It returns the log that the server had before.
func (p *diskProcess) reload() (before *ledger.Entry) {
	r, id := p.run, p.store.Identity()
	if r.disks[id.ServerID] == nil {
		if p.id != "" && id.Repair.Replaces == "" {
			r.fail("starts", "%s has become the server %s without a repair", p.name, id.ServerID)
		}
		r.disks[id.ServerID] = r.ledger.NewDisk(id.ServerID)
	} else if id.Repair.Replaces != "" {
		r.reach(repairResumed)
	}
	p.id, p.disk = id.ServerID, r.disks[id.ServerID]
	p.snapshotIndex = p.store.SnapshotIndex()
	if p.store.Dropped() != nil {
		r.reach(coveredDropped)
	}
	log, votes, snapshots := p.store.Raft()
	if all, _ := snapshots.List(); len(all) > 0 {
		p.disk.StoreSnapshot(&ledger.Snapshot{Meta: *all[0]})
	}
	var entries []*raft.Log
	first, _ := log.FirstIndex()
	for entry := new(raft.Log); log.GetLog(first+uint64(len(entries)), entry) == nil; entry = new(raft.Log) {
		entries = append(entries, entry)
	}
	before = p.disk.End()
	p.disk.Reload(p.store.Term(), entries, id.Doubt != nil)
	if id.Doubt != nil {
		r.reach(startedInDoubt)
		if !p.disk.End().Extends(before) {
			r.reach(lossInDoubt)
		}
	}
	p.reloadVote(votes, id.Doubt != nil)
	return before
}

// reloadVote requires that the node cannot vote for a second candidate in its term.
func (p *diskProcess) reloadVote(stored raft.StableStore, knowsOfLoss bool) {
	votes := p.run.ledger.Term(p.disk.Term).Votes
	term, _ := stored.GetUint64([]byte("LastVoteTerm"))
	candidate, _ := stored.Get([]byte("LastVoteCand"))
	switch earlier, hasVoted := votes[p.disk.Name]; {
	case hasVoted && term != p.disk.Term:
		p.run.fail("vote", "%s has forgotten its vote for %s in term %d (in doubt: %v)", p.name, earlier, p.disk.Term, knowsOfLoss)
	case !hasVoted && term == p.disk.Term && p.run.disks[string(candidate)] != nil: // Its write has not returned.
		votes[p.disk.Name] = string(candidate)
	}
}

// stored passes a successful write to the ledger.
func (p *diskProcess) stored(change any) {
	p.run.mu.Lock()
	defer p.run.mu.Unlock()
	if !p.isAlive() || p.disk == nil {
		return
	}
	switch c := change.(type) {
	case []*raft.Log:
		if _, err := os.Stat(filepath.Join(p.dir, "raft.db")); err != nil {
			p.run.fail("durable", "%s acknowledges entries: %v", p.name, err)
		}
		p.disk.StoreEntries(c)
		p.hasJoined, p.lastWriteFrom = true, c[0].Index
	case diskhook.Deletion:
		p.disk.DeleteEntries(c.First, c.Last)
	case raft.SnapshotMeta:
		p.disk.StoreSnapshot(&ledger.Snapshot{Meta: c})
		p.snapshotIndex = max(p.snapshotIndex, c.Index)
	case diskhook.Value:
		p.storedValue(c)
	}
}

func (p *diskProcess) storedValue(v diskhook.Value) {
	switch v.Key {
	case "CurrentTerm":
		p.disk.StoreTerm(binary.BigEndian.Uint64(v.Data))
	case ledger.VoteKey:
		p.disk.Values[v.Key] = v.Data
		p.disk.CheckVote()
		if p.faults.diesAfterVote {
			time.AfterFunc(time.Microsecond, p.die)
		}
	}
}

func (p *diskProcess) isAlive() bool { return p.life.Err() == nil }

func (p *diskProcess) die() { p.run.locked(p.end) }

// end is die with the run's mutex held.
func (p *diskProcess) end() {
	if p.isAlive() {
		p.run.note("%s dies", p.name)
		p.sockets.Close()
		p.endLife()
		p.diedAt, p.restartPause = time.Now(), p.run.upTo(p.run.mix.Load().restartPause)
	}
}

// exit does what a server does about damage that it cannot go on with.
func (p *diskProcess) exit(damage error) {
	if p.isAlive() {
		p.run.note("%s exits: %v", p.name, damage)
		p.run.reach(gaveUp)
	}
	p.die()
	runtime.Goexit()
}

// bury gives the files of a dead process to the next one.
func (p *diskProcess) bury() {
	r := p.run
	next := r.newDir(p.diskServer)
	r.must(copyFiles(next, p.dir))
	if p.faults.losesPower {
		p.losePower(next)
	}
	r.locked(func() { p.diskServer.dir, p.process = next, nil })
	if p.node != nil {
		if damage, times := p.store.Damaged(); damage == nil && times > 0 {
			r.reach(filesRewritten)
		}
		go p.node.Close(context.Background())
	}
}

// serve writes while the node leads, and ends the process when a repair asks for that.
func (p *diskProcess) serve() {
	for {
		select {
		case t := <-p.node.Terms():
			t.Begin(emptySealer{})
			go p.writeDuring(t)
			go p.readDuring(t)
		case err := <-p.node.Reopen():
			p.run.locked(func() { p.checkReopen(err) })
			p.die()
		case <-p.life.Done():
			return
		}
	}
}

// checkReopen judges the end of a stand-in. The caller holds run.mu.
func (p *diskProcess) checkReopen(err error) {
	r := p.run
	if !p.isAlive() {
		return
	}
	if err != nil {
		p.checkExit(err)
		return
	}
	if id, _, _ := storage.Describe(p.dir); id.ServerID == p.store.Identity().ServerID { // Its files are readable again.
		return
	}
	answerTime := 100 * time.Millisecond
	if r.wasLate {
		answerTime = latestMessage
	}
	isRunning := func(id string) bool {
		s := r.serverOf(id)
		return s != nil && s != p.diskServer && (s.process != nil || time.Since(s.diedAt) < answerTime)
	}
	if !slices.ContainsFunc(r.configurations(), func(m ledger.Members) bool { return m.HasMajority(isRunning) }) {
		r.fail("permission", "%s sets its files aside while no majority runs without it", p.name)
	}
	r.reach(repairBegun)
}

func (p *diskProcess) writeDuring(t *raftnode.Term) {
	r := p.run
	for ; t.Context().Err() == nil && p.isAlive(); time.Sleep(r.around(15 * time.Millisecond)) {
		if !r.isBusy.Load() && !r.chance(0.02) {
			continue
		}
		size := r.below(oneOf(r.dice, r.writeSizes...))
		label := fmt.Sprintf("<write %09d>", r.below(1e9))
		go func() {
			if _, err := t.Propose(p.life, line(label+strings.Repeat("x", size))); err == nil {
				r.reach(writeAcknowledged)
			}
		}()
	}
}

func (p *diskProcess) readDuring(t *raftnode.Term) {
	r := p.run
	for ; t.Context().Err() == nil && p.isAlive(); time.Sleep(r.around(300 * time.Millisecond)) {
		committed := r.committed()
		if t.ReadBarrier(p.life) != nil {
			continue
		}
		r.reach(readAnswered)
		r.locked(func() {
			if p.isAlive() && p.state.Index < committed.LastCommand {
				r.fail("read", "%s reads at the index %d, but %v was committed before", p.name, p.state.Index, committed)
			}
		})
	}
}

// Apply keeps the index twice, so that any damage to a snapshot's state shows.
func (p *diskProcess) Apply(index, term uint64, e *musterv1.Entry) ([]*musterv1.Outcome, bool, error) {
	r := p.run
	r.mu.Lock()
	defer r.mu.Unlock()
	if p.isAlive() {
		entry := r.ledger.Entry(p.name, index, term)
		r.ledger.Commit(p.name, entry)
		r.checkStayOut(entry)
		data, _ := proto.Marshal(e)
		if previous := entry.Previous.LastCommand; p.state != (tally{previous, previous}) || !bytes.Equal(data, entry.Data) {
			r.fail("apply", "%s applies %v to the state %v, or with other data", p.name, entry, p.state)
		}
	}
	p.state = tally{index, index}
	return make([]*musterv1.Outcome, len(e.Commands)), false, nil
}

func (p *diskProcess) Digest() (none [32]byte)          { return none }
func (p *diskProcess) Freeze() (raftnode.Frozen, error) { return p.state, nil }

func (p *diskProcess) Decode(r io.Reader) (func(), error) {
	state, err := decodeTally(r)
	return func() { p.state = state }, err
}

// diskLogger adds the log of a process to the trace.
type diskLogger struct {
	hclog.Logger
	process *diskProcess
}

func (l diskLogger) Named(string) hclog.Logger         { return l }
func (l diskLogger) Warn(message string, args ...any)  { l.Info(message, args...) }
func (l diskLogger) Error(message string, args ...any) { l.Info(message, args...) }

func (l diskLogger) Info(message string, args ...any) {
	if p := l.process; p.isAlive() {
		p.run.note("%s: %s %v", p.name, message, args)
	}
}
