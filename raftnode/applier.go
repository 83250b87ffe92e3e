package raftnode

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"runtime/debug"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/internal/received"
	"muster/raftnode/storage"
)

// entryFormat is the only format of Entry that this version supports.
const entryFormat = 1

// applied is the result of an entry, which Raft returns on the node that proposed it.
type applied struct {
	term     uint64 // of the log entry
	outcomes []*musterv1.Outcome
	dropped  bool
	err      error
}

// applier connects the state machine with Raft.
type applier struct {
	machine       StateMachine
	logger        hclog.Logger
	snapshotBytes int64         // of log between snapshots
	snapshotDue   chan struct{} // capacity one
	onPark        func()
	onMembers     func()                                 // called after a configuration
	onCommit      func(index, term uint64, commands int) // receives the last entry of each batch; may be nil

	mu    sync.RWMutex // held for writing while the state changes
	index watermark    // of the last applied entry
	// at describes a snapshot of the present state. It is guarded by mu.
	at      raft.SnapshotMeta
	digests digestLog
	tail    logTail
	bytes   atomic.Int64           // of log applied since the last snapshot
	entries atomic.Uint64          // applied since the process started
	parked  atomic.Pointer[string] // why; nil while entries are applied
	// configIndex is the index of the last applied configuration; 0 if it is in a snapshot.
	configIndex atomic.Uint64

	// Raft takes the snapshot that ends last for its newest one. If this node's own, at 20, ended
	// after that of the leader, at 100, Raft would vote as if it lacked 21 to 100. So the two take
	// turns, and a state that was frozen before a restore is not written.
	snapshotTurn chan struct{} // capacity one: full during a restore, and from Persist to Release
	restores     atomic.Uint64
	// isClosing ends a snapshot in progress, since a large one takes longer than a shutdown may.
	isClosing atomic.Bool
}

var _ raft.BatchingFSM = (*applier)(nil)

// ApplyBatch applies entries and returns one result for each, as Raft requires.
func (a *applier) ApplyBatch(logs []*raft.Log) []any {
	results := make([]any, len(logs))
	for i, l := range logs {
		results[i] = a.Apply(l)
	}
	if n := len(logs); n > 0 && a.onCommit != nil {
		a.onCommit(logs[n-1].Index, logs[n-1].Term, len(results[n-1].(*applied).outcomes))
	}
	return results
}

// Apply applies one entry.
func (a *applier) Apply(l *raft.Log) any {
	if a.parked.Load() != nil {
		return &applied{term: l.Term, err: ErrNotServing}
	}
	if l.Type == raft.LogConfiguration {
		a.noteConfiguration(l)
		a.onMembers()
		a.index.advance(l.Index)
		return &applied{term: l.Term}
	}
	res, err := a.applyCommands(l)
	if err != nil {
		a.park(fmt.Sprintf("parked: the entry at index %d cannot be applied here: %v; the node keeps its files and applies nothing more: "+
			"start a version that supports the entry", l.Index, err))
		return &applied{term: l.Term, err: ErrNotServing}
	}
	a.entries.Add(1)
	a.tail.add(len(l.Data))
	if a.bytes.Add(int64(len(l.Data))); a.isSnapshotDue() {
		signal(a.snapshotDue)
	}
	return res
}

func (a *applier) noteConfiguration(l *raft.Log) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.configIndex.Store(l.Index)
	a.at = raft.SnapshotMeta{
		Version: raft.SnapshotVersionMax, Index: l.Index, Term: l.Term,
		Configuration: raft.DecodeConfiguration(l.Data), ConfigurationIndex: l.Index,
	}
}

// members returns the last configuration that was applied, and so is committed.
func (a *applier) members() []raft.Server {
	a.mu.RLock()
	defer a.mu.RUnlock()
	return a.at.Configuration.Servers
}

func (a *applier) isSnapshotDue() bool { return a.bytes.Load() >= a.snapshotBytes }

func (a *applier) applyCommands(l *raft.Log) (res *applied, err error) {
	e := &musterv1.Entry{}
	if err := proto.Unmarshal(l.Data, e); err != nil {
		return nil, fmt.Errorf("it cannot be decoded: %w", err)
	}
	if e.GetFormat() != entryFormat {
		return nil, fmt.Errorf("it has format %d, this version supports %d: this node needs a newer version", e.GetFormat(), entryFormat)
	}
	res = &applied{term: l.Term}
	a.mu.Lock()
	defer a.mu.Unlock()
	// A panic would end every node at the same entry, and again after each restart. A parked node
	// keeps running and reports the reason.
	defer func() {
		if p := recover(); p != nil {
			a.logger.Error("the state machine panicked", "index", l.Index, "panic", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("the state machine panicked: %v", p)
		}
	}()
	if res.outcomes, res.dropped, err = a.machine.Apply(l.Index, l.Term, e); err != nil {
		return nil, err
	}
	if !res.dropped {
		a.digests.add(l.Index, a.machine.Digest())
	}
	a.at.Index, a.at.Term = l.Index, l.Term
	a.index.advance(l.Index)
	return res, nil
}

// park stops applying entries until the process restarts, or the leader sends a snapshot.
func (a *applier) park(reason string) {
	a.parked.Store(&reason)
	a.logger.Error("the node has parked", "reason", reason)
	a.onPark()
}

// problem returns why the node has parked; empty if it has not.
func (a *applier) problem() string {
	if p := a.parked.Load(); p != nil {
		return *p
	}
	return ""
}

// Snapshot freezes the state.
func (a *applier) Snapshot() (raft.FSMSnapshot, error) {
	if p := a.problem(); p != "" {
		return nil, errors.New(p)
	}
	a.mu.Lock() // Freeze may write to the state machine
	defer a.mu.Unlock()
	frozen, err := a.machine.Freeze()
	if err != nil {
		return nil, err
	}
	return &frozenState{frozen: frozen, at: a.at, applier: a, bytes: a.bytes.Load(), restores: a.restores.Load()}, nil
}

// Restore replaces the state by that of a snapshot, at the start or because the leader's log no
// longer contains the next entry.
func (a *applier) Restore(r io.ReadCloser) error {
	index := storage.SnapshotIndex(r)
	if index == 0 {
		return errors.New("restore a snapshot: its index is unknown")
	}
	swap, err := a.machine.Decode(bufio.NewReaderSize(r, 1<<16))
	if err != nil {
		return fmt.Errorf("decode the snapshot at index %d: %w", index, err)
	}
	received.MarkLoaded(r)
	a.snapshotTurn <- struct{}{}
	defer func() { <-a.snapshotTurn }()
	a.restores.Add(1)
	a.mu.Lock()
	defer a.mu.Unlock()
	swap()
	a.at = storage.SnapshotMeta(r)
	a.digests.clear()
	a.bytes.Store(0)
	a.configIndex.Store(0)
	a.parked.Store(nil)
	a.index.advance(index)
	return nil
}

// checkSnapshot returns the error that Restore would, and changes nothing.
func (a *applier) checkSnapshot(r io.Reader) error {
	_, err := a.machine.Decode(bufio.NewReaderSize(r, 1<<16))
	return err
}

// frozenState writes a frozen state into a snapshot.
type frozenState struct {
	frozen  Frozen
	at      raft.SnapshotMeta
	applier *applier
	bytes   int64 // of log that the snapshot replaces

	restores uint64 // before the state was frozen
	hasTurn  bool
}

func (s *frozenState) Persist(sink raft.SnapshotSink) error {
	s.applier.snapshotTurn <- struct{}{}
	s.hasTurn = true
	if s.applier.restores.Load() != s.restores {
		return errors.Join(errors.New("a snapshot of the leader has made this one needless"), sink.Cancel())
	}
	w := bufio.NewWriterSize(untilClosing{sink, s.applier}, 1<<16)
	_, err := s.frozen.WriteTo(w)
	if err == nil {
		err = w.Flush()
	}
	if err != nil {
		return errors.Join(err, sink.Cancel())
	}
	if err := sink.Close(); err != nil {
		return err
	}
	s.applier.bytes.Add(-s.bytes)
	return nil
}

type untilClosing struct {
	io.Writer
	applier *applier
}

func (w untilClosing) Write(b []byte) (int, error) {
	if w.applier.isClosing.Load() {
		return 0, ErrNotServing
	}
	return w.Writer.Write(b)
}

// Release is called after Raft has noted the snapshot and compacted the log, or has given up.
func (s *frozenState) Release() {
	if s.hasTurn {
		<-s.applier.snapshotTurn
	}
}

// watermark is an index that only grows. Goroutines can wait for it.
type watermark struct {
	value atomic.Uint64
	mu    sync.Mutex
	grown chan struct{} // closed at the next advance; nil if no goroutine waits
}

func (w *watermark) advance(index uint64) {
	w.value.Store(index)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.grown != nil {
		close(w.grown)
		w.grown = nil
	}
}

// wait returns nil when the watermark has reached index, or the cause of ctx.
func (w *watermark) wait(ctx context.Context, index uint64) error {
	for {
		w.mu.Lock()
		if w.value.Load() >= index {
			w.mu.Unlock()
			return nil
		}
		if w.grown == nil {
			w.grown = make(chan struct{})
		}
		grown := w.grown
		w.mu.Unlock()
		select {
		case <-grown:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// Recover rebuilds the state of a stopped node in an empty machine; see storage.Recover.
func Recover(dir string, machine StateMachine, uncommitted bool) (storage.Recovery, error) {
	a := &applier{machine: machine, logger: hclog.NewNullLogger(), snapshotBytes: math.MaxInt64, onPark: func() {},
		snapshotTurn: make(chan struct{}, 1)}
	return storage.Recover(dir, replayer{a}, uncommitted)
}

// replayer is an applier for storage.Recover.
type replayer struct{ *applier }

func (r replayer) Replay(l *raft.Log) error {
	r.Apply(l)
	if problem := r.problem(); problem != "" {
		return errors.New(problem)
	}
	return nil
}
