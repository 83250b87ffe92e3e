package raftnode_test

import (
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	wal "github.com/hashicorp/raft-wal"

	"muster/cmd/testing/ledger"
	"muster/cmd/testing/need"
	"muster/cmd/testing/replay"
	"muster/raftnode/raftnodetest"
	"muster/raftnode/storage"
)

// The disk search runs real nodes on real bbolt and WAL files, in virtual time. A seed is a few
// episodes of faults, and after each the cluster must recover without an operator.
//
//	disksearch_test.go            the course of a seed
//	disksearch_episodes_test.go   the episodes
//	disksearch_damage_test.go     damage to files
//	disksearch_power_test.go      writes that fail or tear, and power cuts
//	disksearch_process_test.go    the processes of a node, and what they tell the ledger
//	disksearch_mutants_test.go    missing checks that the search must find
//
// A write is acknowledged after it is applied, and the ledger requires that every later leader has
// each applied entry. Besides the ledger's checks there are:
//
//	apply       each node applies the committed entries, unchanged and in order
//	sound       no files count as damaged that only a crash or a failed write has touched, or that
//	            a running node has had the time to scrub
//	starts      a node starts, whatever the damage
//	durable     a node writes neither to a deleted log, nor over the last synced tree of bbolt, nor
//	            to a raft.db with a damaged meta page
//	permission  a node sets its files aside only while a majority runs without it
//	progress    all nodes become healthy voters again

const (
	startedInDoubt situation = "starts in doubt"
	lossInDoubt    situation = "starts in doubt that lack a stored entry"
	repairBegun    situation = "repairs"
	repairResumed  situation = "starts during a repair"
	filesRewritten situation = "rewrites by a running node"
	gaveUp         situation = "exits of a running node"
	writeTorn      situation = "torn writes"
	powerCutOfAll  situation = "power cuts of all servers"
)

func TestDiskSearch(t *testing.T) {
	kind := searchKind{test: t.Name(), target: "disk-search", run: runDiskSeed, situations: []situation{
		electionWon, writeAcknowledged, suffixDeleted, writeRefused, startedInDoubt, lossInDoubt,
		repairBegun, repairResumed, filesRewritten, writeTorn, powerCutOfAll,
	}}
	if *searchEpisode != "" {
		kind.situations = nil
	}
	if !*searchChild {
		need.Long(t, "disk-search")
		kind.files = newDirs(t).base
	}
	runSearch(t, kind)
}

// diskRun is the run of one seed. One goroutine runs its episodes, and starts all processes.
type diskRun struct {
	*dice
	*recorder
	network       *raftnodetest.Network
	servers       []*diskServer
	snapshotBytes int64
	trailingLogs  uint64
	isBusy        atomic.Bool // clients write often

	// mu guards the rest, and the fields of servers and processes. Its holder does not wait.
	mu        sync.Mutex
	ledger    *ledger.Ledger
	disks     map[string]*ledger.Disk // by server id
	processes map[string]*diskProcess // by data directory
}

// runDiskSeed ends the process with its result, since dead nodes still wait for their disks.
func runDiskSeed(t *testing.T, seed uint64) seedResult {
	r := &diskRun{dice: newDice(seed), disks: map[string]*ledger.Disk{}, processes: map[string]*diskProcess{}}
	r.recorder = &recorder{result: seedResult{Seed: seed, Reached: map[situation]int{}}}
	r.ledger = ledger.New(ledger.Config{
		Name: func(id string) string { return id }, Note: r.note, Fail: r.fail, Reach: func(what string) { r.reach(situation(what)) },
	})
	r.installHooks()
	replay.Run(t, seed, func() {
		r.startCluster()
		for range 4 {
			r.runEpisode()
			r.awaitHealth()
		}
		r.note("%s", replay.Fingerprint())
		r.recorder.mu.Lock()
		if *searchLogs {
			r.result.Trace = r.formatTrace()
		}
		r.result.print()
		os.Exit(0)
	})
	return r.result
}

func (r *diskRun) locked(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

// must fails the seed for an error of the search's own access to files.
func (r *diskRun) must(err error) {
	if err != nil {
		r.fail("search", "%v", err)
	}
}

func (r *diskRun) committedIndex() (index uint64) {
	r.locked(func() { index = r.ledger.Committed.Index })
	return index
}

func (r *diskRun) below(limit int) int { return int(r.float() * float64(limit)) }

func (r *diskRun) startCluster() {
	r.began = time.Now()
	r.network = raftnodetest.NewNetwork()
	r.network.Unbounded = true
	r.network.SetDelay(oneOf(r.dice, 100*time.Microsecond, 2*time.Millisecond))
	wal.DefaultSegmentSize = oneOf(r.dice, 4<<10, 16<<10, 128<<10)
	r.snapshotBytes, r.trailingLogs = oneOf[int64](r.dice, 4<<10, 16<<10, 64<<10), oneOf[uint64](r.dice, 2, 30, 200)
	for i := range oneOf(r.dice, 3, 3, 3, 3, 3, 3, 3, 5) {
		s := &diskServer{name: fmt.Sprint("n", i+1), kind: oneOf(r.dice, storage.Bolt, storage.WAL)}
		s.dir = r.newDir(s)
		r.servers = append(r.servers, s)
	}
	r.awaitHealth()
}

// supervise does what a service manager does, while all other goroutines wait.
func (r *diskRun) supervise() {
	synctest.Wait()
	for _, s := range r.servers {
		if s.process != nil && !s.process.isAlive() {
			s.process.bury()
		}
	}
	for _, s := range r.servers {
		if s.process == nil && !s.isHeldDown {
			r.start(s)
		}
	}
	synctest.Wait()
}

// pass lets the cluster run for some time.
func (r *diskRun) pass(d time.Duration) {
	r.supervise()
	for end := time.Now().Add(d); time.Now().Before(end); r.supervise() {
		time.Sleep(min(50*time.Millisecond, time.Until(end)))
	}
}

// work lets clients write a lot for up to some time.
func (r *diskRun) work(limit time.Duration) {
	r.isBusy.Store(true)
	r.pass(r.upTo(limit))
	r.isBusy.Store(false)
}

// stop kills servers at the same moment, and keeps them down.
func (r *diskRun) stop(servers ...*diskServer) {
	for _, s := range servers {
		s.isHeldDown = true
		if s.process != nil {
			s.process.die()
		}
	}
	r.supervise()
}

func (r *diskRun) resume(servers ...*diskServer) {
	for _, s := range servers {
		s.isHeldDown = false
	}
	r.supervise()
}

// awaitHealth ends all faults, and requires that all servers are voters that apply a new write.
func (r *diskRun) awaitHealth() {
	r.note("ALL FAULTS END")
	r.network.Heal()
	before := r.committedIndex()
	for _, s := range r.servers {
		r.setFaults(s, writeFaults{})
	}
	r.resume(r.servers...)
	isUnhealthy := func(s *diskServer) bool { return s.process == nil || !s.process.isHealthy(before) }
	for began := time.Now(); slices.ContainsFunc(r.servers, isUnhealthy); r.pass(50 * time.Millisecond) {
		if time.Since(began) > 2*recoveryLimit {
			for _, s := range r.servers {
				r.note("%+v", s.process.node.Status())
			}
			r.fail("progress", "the servers are not healthy voters after %v", 2*recoveryLimit)
		}
	}
	for _, s := range r.servers {
		s.mayBeDamaged = false
	}
}
