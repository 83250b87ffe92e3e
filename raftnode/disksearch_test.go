package raftnode_test

import (
	"context"
	"maps"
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
	"muster/raftnode/peers"
	"muster/raftnode/raftnodetest"
)

// The disk search runs real nodes on real bbolt and WAL files, in virtual time. A seed is a few
// episodes of faults, and after each the cluster must recover without an operator.
//
//	disksearch_test.go            the course of a seed
//	disksearch_episodes_test.go   the episodes
//	disksearch_damage_test.go     damage to files
//	disksearch_power_test.go      writes that fail or tear, and power cuts
//	disksearch_reads_test.go      reads that fail
//	disksearch_late_test.go       late messages
//	disksearch_members_test.go    changes of the members, and what a small cluster cannot survive
//	disksearch_process_test.go    the processes of a node, and what they tell the ledger
//	disksearch_mutants_test.go    missing checks that the search must find
//
// A write is acknowledged after it is applied, and the ledger requires that every later leader has
// each applied entry. Besides the ledger's checks there are:
//
//	apply       each node applies the committed entries, unchanged and in order
//	sound       no files count as damaged that only a crash or a failed write has touched, or that
//	            a running node has had the time to scrub
//	read        a read sees all that was committed before it began
//	starts      a node starts, whatever the damage, unless a read has just failed
//	covered     a node needs no repair for damaged entries that its snapshot covers
//	durable     a node writes neither to a deleted log, nor over the last synced tree of bbolt, nor
//	            to a raft.db with a damaged meta page
//	permission  a node sets its files aside only while a majority runs without it
//	removed     a server that an operator has removed or replaced stays out
//	spare       a voter stays in doubt, and names the remedy, if only a spare has its last write
//	progress    all members become healthy again, and as many as possible vote

const (
	startedInDoubt situation = "starts in doubt"
	lossInDoubt    situation = "starts in doubt that lack a stored entry"
	repairBegun    situation = "repairs"
	repairResumed  situation = "starts during a repair"
	filesRewritten situation = "rewrites by a running node"
	gaveUp         situation = "exits of a running node"
	writeTorn      situation = "torn writes"
	powerCutOfAll  situation = "power cuts of all servers"
	coveredDropped situation = "starts that drop covered entries"
	readFailed     situation = "failed reads"
	messageLate    situation = "late messages"
	snapshotLate   situation = "late snapshots"
	serverRemoved  situation = "removals by an operator"
	changeStranded situation = "changes of a leader that is cut off"
	rejoinedByHand situation = "repairs that an operator has completed"
	onlyOnSpare    situation = "writes that only a spare has"
	endedEarly     situation = "seeds that need an operator"
)

func TestDiskSearch(t *testing.T) {
	kind := searchKind{test: t.Name(), target: "disk-search", run: runDiskSeed, situations: []situation{
		electionWon, writeAcknowledged, suffixDeleted, writeRefused, startedInDoubt, lossInDoubt,
		repairBegun, repairResumed, filesRewritten, writeTorn, powerCutOfAll, readAnswered, readFailed,
		messageLate, snapshotLate, membersChanged, serverRemoved, changeStranded, onlyOnSpare, coveredDropped,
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
	founders      []peers.Peer         // the servers that have created the cluster
	machines      int                  // that were ever added
	calls         []context.CancelFunc // of the operator
	mix           atomic.Pointer[diskMix]
	snapshotBytes int64
	trailingLogs  uint64
	writeSizes    []int       // limits, of which each write draws one
	isBusy        atomic.Bool // clients write often

	// mu guards the rest, and the fields of servers and processes. Its holder does not wait.
	mu        sync.Mutex
	servers   []*diskServer // without those that were removed and switched off
	wasLate   bool          // some episode has delayed messages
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
		r.end()
	})
	return r.result
}

// end ends the process of a seed that has passed.
func (r *diskRun) end() {
	r.note("%s", replay.Fingerprint())
	r.recorder.mu.Lock()
	if *searchLogs {
		r.result.Trace = r.formatTrace()
	}
	r.result.print()
	os.Exit(0)
}

func (r *diskRun) endEarly(why string) {
	r.note("THE CLUSTER NEEDS AN OPERATOR: %s", why)
	r.reach(endedEarly)
	r.end()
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

func (r *diskRun) committed() (last *ledger.Entry) {
	r.locked(func() { last = r.ledger.Committed })
	return last
}

func shuffled[T any](d *dice, values []T) []T {
	values = slices.Clone(values)
	for i := range values {
		j := int(d.float() * float64(i+1))
		values[i], values[j] = values[j], values[i]
	}
	return values
}

func (r *diskRun) below(limit int) int { return int(r.float() * float64(limit)) }

func (r *diskRun) startCluster() {
	r.began = time.Now()
	r.network = raftnodetest.NewNetwork()
	r.network.Unbounded = true
	r.network.SetTaps(r.newTap)
	r.network.SetDelay(oneOf(r.dice, 100*time.Microsecond, 2*time.Millisecond))
	wal.DefaultSegmentSize = oneOf(r.dice, 4<<10, 16<<10, 128<<10)
	r.snapshotBytes, r.trailingLogs = oneOf[int64](r.dice, 4<<10, 16<<10, 64<<10), oneOf[uint64](r.dice, 2, 30, 200)
	r.writeSizes = []int{50, 50, 500, 500, 500, 6000}
	if r.chance(0.3) { // More entries follow a snapshot than the caches hold.
		r.writeSizes, r.snapshotBytes = []int{50}, 16<<10
	}
	size := oneOf(r.dice, 3, 3, 3, 3, 3, 3, 3, 5)
	founders := size
	if isGrown := r.chance(0.35); isGrown { // With an even size, one server is a spare.
		founders, size = 1, oneOf(r.dice, 2, 3, 3, 3, 4)
		if r.chance(0.6) { // The log keeps its first members for a while.
			wal.DefaultSegmentSize, r.snapshotBytes = 128<<10, 128<<10
		}
	}
	for range founders {
		s := r.addServer()
		r.founders = append(r.founders, peers.Peer{Name: s.name, Address: s.address()})
	}
	for range size - founders {
		r.addServer()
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
		if s.process == nil && !s.isHeldDown && time.Since(s.diedAt) >= s.restartPause {
			r.start(s)
		}
	}
	synctest.Wait()
}

// pass lets the cluster run for some time.
func (r *diskRun) pass(d time.Duration) {
	r.supervise()
	for end := time.Now().Add(d); time.Now().Before(end); r.supervise() {
		mix := r.mix.Load()
		if r.chance(mix.changeShare) {
			r.changeMembers()
		}
		if r.chance(mix.snapshotShare) {
			r.sendLateSnapshot()
		}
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
		s.isHeldDown, s.restartPause = false, 0
	}
	r.supervise()
}

func (r *diskRun) endFaults() {
	r.note("ALL FAULTS END")
	r.mix.Store(&diskMix{})
	for _, cancel := range r.calls {
		cancel()
	}
	r.calls = nil
	r.network.Heal()
	for _, s := range r.servers {
		r.locked(func() { s.faults, s.readFault = writeFaults{}, readFault{} })
	}
	r.resume(r.servers...)
}

// awaitHealth ends all faults, and requires that all members apply a new write. It gives removed
// servers some time to come back, and then switches them off for good.
func (r *diskRun) awaitHealth() {
	r.endFaults()
	before := r.committed().Index
	isOut := func(s *diskServer) bool { return s.isDismissed && !s.isAmong(r.committed().Members) }
	isUnhealthy := func(s *diskServer) bool { return !isOut(s) && !s.isHealthy(before, r.committed().Members) }
	began := time.Now()
	for healthySince := began; ; r.pass(50 * time.Millisecond) {
		if slices.ContainsFunc(r.servers, isUnhealthy) {
			healthySince = time.Now()
			r.judgeDelay(time.Since(began))
		} else if !slices.ContainsFunc(r.servers, isOut) || time.Since(healthySince) > 2*time.Second {
			break
		}
	}
	r.stop(slices.DeleteFunc(slices.Clone(r.servers), func(s *diskServer) bool { return !isOut(s) })...)
	r.locked(func() { r.servers = slices.DeleteFunc(r.servers, func(s *diskServer) bool { return s.isHeldDown }) })
	for _, s := range r.servers {
		s.mayBeDamaged, s.isCovered, s.isDismissed = false, false, false
	}
}

// judgeDelay is called while the cluster is not healthy.
func (r *diskRun) judgeDelay(waited time.Duration) {
	switch {
	case waited > 2*recoveryLimit:
		for _, s := range r.servers {
			r.note("%+v", s.status())
		}
		r.fail("progress", "the members are not healthy after %v", 2*recoveryLimit)
	case waited < 3*time.Second:
	case r.leader() == nil && r.needsDamagedServer():
		r.endEarly("a majority needs a damaged server")
	default:
		r.rejoinIfAsked(oneOf(r.dice, r.servers...))
	}
}

func (s *diskServer) isHealthy(appliedBefore uint64, committed ledger.Members) bool {
	status := s.status()
	members, voters := ledger.Members{}, 0
	for _, m := range status.Servers {
		members[m.ID] = m.Voter
		if m.Voter {
			voters++
		}
	}
	hasEnoughVoters := voters >= (len(members)-1)|1 // the greatest odd number
	works := status.Serving && status.Problem == "" && status.AppliedIndex > appliedBefore
	return works && hasEnoughVoters && maps.Equal(members, committed)
}
