package raftnode_test

import (
	"fmt"
	"maps"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"muster/cmd/testing/ledger"
	"muster/cmd/testing/replay"
	"muster/raftnode"
	"muster/raftnode/raftnodetest"
	"muster/raftnode/storage"
)

// recoveryLimit is how long a cluster may need after the last fault. Raft waits up to ten seconds
// between two calls of a follower, and a disk's probation takes as long.
const recoveryLimit = time.Minute

// seedRun is the run of one seed.
type seedRun struct {
	mix
	*dice
	*recorder
	network *raftnodetest.Network
	servers []*searchServer
	faulty  atomic.Bool
	faults  sync.WaitGroup // that have not ended
	clients sync.WaitGroup

	snapshotSenders chan string // see drawMinority

	// mu guards the rest, and all disks. Its holder neither waits nor calls the network.
	mu      sync.Mutex
	ledger  *ledger.Ledger
	calls   callHistory
	held    map[heldMessages]time.Time // until when
	refused map[[2]string]time.Time    // until when, by caller and callee

	writesSnapshot bool // the latest write to any connection is the state of a snapshot
}

// runSeed returns the result of a seed that passes. A violation ends the process.
func runSeed(t *testing.T, seed uint64) seedResult {
	r := &seedRun{dice: newDice(seed), held: map[heldMessages]time.Time{}, refused: map[[2]string]time.Time{}}
	r.mix = drawMix(r.dice)
	r.recorder = &recorder{result: seedResult{Seed: seed, Reached: map[situation]int{}}}
	r.ledger = ledger.New(ledger.Config{
		Name: storage.NodeName, Note: r.note, Fail: r.fail, Reach: func(what string) { r.reach(situation(what)) },
	})
	defer func() {
		if p := recover(); p != nil { // synctest panics if goroutines remain
			stacks := make([]byte, 1<<16)
			r.fail("leak", "%v\n%s", p, stacks[:runtime.Stack(stacks, true)])
		}
	}()
	replay.Run(t, seed, func() {
		r.startCluster()
		r.injectFaults()
		r.checkRecovery()
		r.stopCluster()
		r.note("%s", replay.Fingerprint())
	})
	if *searchLogs {
		r.result.Trace = r.formatTrace()
	}
	return r.result
}

func (r *seedRun) locked(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

func (r *seedRun) startCluster() {
	r.began = time.Now()
	r.note("%+v", r.mix)
	r.network = raftnodetest.NewNetwork()
	r.network.Unbounded = true
	r.network.SetDelay(r.linkDelay)
	r.network.SetTaps(r.newTap)
	r.snapshotSenders = make(chan string)
	r.network.SetStalls(r.stallMessage)
	names := []string{"n1", "n2", "n3"}
	if r.has(fiveNodes) {
		names = append(names, "n4", "n5")
	}
	for _, name := range names {
		r.servers = append(r.servers, &searchServer{name: name, disk: r.ledger.NewDisk(name)})
	}
	for _, s := range r.servers {
		r.start(s)
	}
	r.awaitAgreement()
}

// checkRecovery requires progress without a minority, and then that all catch up.
func (r *seedRun) checkRecovery() {
	if r.keepsLeader {
		r.endFaults()
		r.awaitAgreement()
		return
	}
	if r.has(hungMinority) {
		r.checkHungMinority()
		r.awaitAgreement()
		return
	}
	// The server dies amid the faults, so that the others must cope with what it has left undone.
	lost := r.victim()
	isLost := lost.die()
	r.endFaults()
	if isLost {
		lost.close()
		r.await("a majority accepts no write", func() bool { return r.isNeeded(lost.name) || r.acceptsWrite() })
		r.start(lost.searchServer)
	}
	r.awaitAgreement()
}

// isNeeded reports whether a configuration that may be in use has no majority without a server.
func (r *seedRun) isNeeded(name string) bool { return r.areNeeded([]string{name}) }

func (r *seedRun) areNeeded(names []string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.ContainsFunc(r.servers, func(s *searchServer) bool {
		return !s.disk.End().Members.HasMajority(func(voter string) bool { return !slices.Contains(names, voter) })
	})
}

// awaitAgreement requires that a write succeeds, and that all members apply it.
func (r *seedRun) awaitAgreement() {
	r.await("the cluster accepts no write", r.acceptsWrite)
	r.await("a member does not catch up", func() bool {
		var committed *ledger.Entry
		r.locked(func() { committed = r.ledger.Committed })
		for name := range committed.Members {
			status := r.server(name).process.Load().node.Status()
			if status.AppliedIndex != committed.Index || !maps.Equal(committed.Members, membersOf(status.Servers)) {
				return false
			}
		}
		return true
	})
}

func membersOf(servers []raftnode.Server) ledger.Members {
	members := ledger.Members{}
	for _, s := range servers {
		members[s.Name] = s.Voter
	}
	return members
}

func (r *seedRun) acceptsWrite() bool {
	p := r.leader()
	return p != nil && p.submit(p.term.Load())()
}

func (r *seedRun) await(failure string, holds func() bool) { r.awaitCheck("progress", failure, holds) }

func (r *seedRun) awaitCheck(check, failure string, holds func() bool) {
	for began := time.Now(); !holds(); time.Sleep(20 * time.Millisecond) {
		if time.Since(began) > recoveryLimit {
			for _, s := range r.servers {
				r.note("%+v", s.process.Load().node.Status())
			}
			r.fail(check, "%s within %v", failure, recoveryLimit)
		}
	}
}

func (r *seedRun) stopCluster() {
	for _, s := range r.servers {
		s.process.Load().die()
	}
	for _, s := range r.servers {
		s.process.Load().close()
	}
	r.clients.Wait()
	time.Sleep(recoveryLimit) // virtual: calls that nobody awaits time out
}

func (r *seedRun) server(name string) *searchServer {
	return r.servers[slices.IndexFunc(r.servers, func(s *searchServer) bool { return s.name == name })]
}

// leader returns the live process with the latest term that has not ended, or nil.
func (r *seedRun) leader() (leader *searchProcess) {
	var latest uint64
	for _, s := range r.servers {
		p := s.process.Load()
		if t := p.term.Load(); t != nil && t.Context().Err() == nil && p.isAlive() && t.Number() > latest {
			leader, latest = p, t.Number()
		}
	}
	return leader
}

// recorder keeps the trace and the result of a seed.
type recorder struct {
	began time.Time

	mu     sync.Mutex
	result seedResult
	trace  []traceLine // formatted only if it is needed
}

type traceLine struct {
	at     time.Duration
	format string
	args   []any
}

func (r *recorder) note(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.trace = append(r.trace, traceLine{time.Since(r.began), format, args})
}

func (r *recorder) reach(s situation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.result.Reached[s]++
}

// fail prints a violation and ends the process, since nodes may panic or hang after one.
func (r *recorder) fail(check, format string, args ...any) {
	r.note("VIOLATION: "+format, args...)
	r.mu.Lock()
	r.result.Check, r.result.Message = check, fmt.Sprintf(format, args...)
	r.result.Trace = r.formatTrace()
	r.result.print()
	os.Exit(1)
}

func (r *recorder) formatTrace() string {
	var text strings.Builder
	for _, l := range r.trace {
		fmt.Fprintf(&text, "%.4f %s\n", l.at.Seconds(), fmt.Sprintf(l.format, l.args...))
	}
	return text.String()
}
