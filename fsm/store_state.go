package fsm

import (
	"github.com/tidwall/btree"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// The state: all tables of a cluster.
//
// The fields of State are of three kinds:
//
//   - Records are the facts. A snapshot saves them, and the digest covers their changes. A record
//     is replaced, never changed, so readers and snapshots may keep it. Only the core record is
//     changed in place.
//   - Indexes and counts are derived from the records. The functions that write a record keep them
//     up to date, and a state that is loaded builds them again.
//   - The entryContext has what the rules need while one entry is applied. It is never saved.
//
// The store_ file of a subject has the functions that write its tables. This file has those for the
// counter of numbers, and for nodes.

// State is the replicated state of a cluster. Create it with New. It is not safe for concurrent
// use.
type State struct {
	core   *musterv1.CoreRecord            // changed in place, so only copies of it are returned
	digest [32]byte                        // see State.Digest
	nodes  map[string]*musterv1.NodeRecord // by server id

	// Living worlds, and the hosts that run them.
	worlds       map[string]*world // by name
	byGeneration map[uint64]*world
	names        btree.Set[string] // the names of the worlds, in order
	generations  btree.Set[uint64] // their generations, in order
	leased       btree.Set[uint64] // derived: the generations of worlds and jobs with a WorldSpec.lease
	preceded     btree.Set[uint64] // derived: the generations of the worlds that have predecessors
	hosted       int               // derived: the sum of hostedRanks over the worlds
	pool         pool

	// Teams.
	teams            btree.Map[string, *musterv1.TeamRecord] // the teams that have limits, by name
	allocationByTeam map[string]Holding                      // derived: each team's allocation, unless it is zero
	allowanceEndMs   int64                                   // derived: caches earliestAllowanceEndMs; 0 if it is unknown
	owned            Owned                                   // derived: each owner's allocation, by team
	usage            []*musterv1.Usage                       // in the order of compareUsage

	// Detached members.
	detached        map[id.Seat]*record
	detachedInOrder *btree.BTreeG[id.Seat] // their seats, in order

	stops map[uint64]*stop // the stop operations, by number

	// Ended worlds.
	ended       []*musterv1.WorldRecord // oldest end first
	endedNames  map[string]int          // derived: how many of them have each name
	endedOfTeam map[string]int          // derived: how many of them each team has
	endedTasks  map[string]int          // derived: how many completed tasks each team has among them

	endedOfOwner map[ownerKey]int // derived: how many of them each owner has
	endedOfJob   map[jobKey]int   // derived: how many of them are tasks or replicas of each job
	failedOfJob  map[jobKey]int   // derived: how many of those have failed

	environments     btree.Map[string, environment] // by id
	environmentBytes int64                          // derived: the sum of their sizes

	outcomes outcomeTable
	jobs     jobTable
	history  historyTable
	requests requestTable
	events   eventLog
	backlogs []*musterv1.Backlog                        // in the order of their generations
	archives btree.Map[string, *musterv1.ArchiveRecord] // by archiveKey
	staged   *stagedRestore                             // the restore in progress, or nil
	access   *accessTable
	audit    []*musterv1.Event // the audit events, oldest first

	// Members, by slot. The times of their last reports are kept apart from their records, because
	// they change all the time.
	recs       column[*record]
	lastReport column[int64]
	alive      []uint64 // derived: the incarnation of a member that is Alive, and otherwise 0
	free       []Slot   // the slots that have no member
	unhealthy  uint32   // derived: the number of supervised members that are not healthy
	shared     interner // the strings that the records of members share

	// Orders that are due, see rules_member_orders.go.
	pending      map[id.Seat][]pendingOrder // derived: the orders of each addressee, ascending
	pendingCount int                        // derived: the number of all those orders

	entry entryContext
}

// entryContext is valid while an entry is applied.
type entryContext struct {
	wallMs      int64        // the leader's wall clock, in Unix milliseconds
	stampNs     int64        // the entry's time, with which deadlines are compared; the clock may be later
	rights      Rights       // the rights of the present command's caller
	caller      string       // the name of that caller, if events name it
	effects     Effects      // see Applied.Effects
	broken      []string     // see Applied.Broken
	digest      digester     // hashes the writes of the entry
	touched     []*world     // the worlds that must be settled
	touchedJobs []*job       // the jobs that must be settled
	gathered    []*gathering // the events that more ranks can still join

	occasions []pendingOccasion // for mail, until the command is over
}

// New returns an empty state. Its first entry must be a TermStart, which makes it a cluster.
func New() *State {
	isBefore := func(a, b id.Seat) bool { return a.Compare(b) < 0 }
	return &State{
		core:             &musterv1.CoreRecord{},
		nodes:            map[string]*musterv1.NodeRecord{},
		worlds:           map[string]*world{},
		byGeneration:     map[uint64]*world{},
		detached:         map[id.Seat]*record{},
		detachedInOrder:  btree.NewBTreeGOptions(isBefore, btree.Options{NoLocks: true}),
		stops:            map[uint64]*stop{},
		endedNames:       map[string]int{},
		endedOfTeam:      map[string]int{},
		endedTasks:       map[string]int{},
		endedOfOwner:     map[ownerKey]int{},
		endedOfJob:       map[jobKey]int{},
		failedOfJob:      map[jobKey]int{},
		outcomes:         outcomeTable{worlds: map[uint64]worldOutcomes{}},
		pool:             newPool(),
		jobs:             newJobTable(),
		history:          newHistoryTable(),
		allocationByTeam: map[string]Holding{},
		owned:            Owned{},
		requests:         newRequestTable(),
		events:           newEventLog(),
		access:           newAccessTable(),
		pending:          map[id.Seat][]pendingOrder{},
	}
}

// Unused reports whether the state has never had a world and was never restored.
func (s *State) Unused() bool { return s.core.Generation == 0 && s.core.RestoreEpoch == 0 }

// draw returns the next number. Numbers identify incarnations, orders, operations and events, and a
// greater number is always later.
func (s *State) draw() uint64 {
	s.core.Number++
	return s.core.Number
}

// putNode stores the record of a node.
func (s *State) putNode(rec *musterv1.NodeRecord) {
	s.nodes[rec.GetServerId()] = rec
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Node{Node: rec}})
}

// dropNode drops the record of a registered node.
func (s *State) dropNode(serverID string) {
	s.entry.digest.dropped("node", s.nodes[serverID])
	delete(s.nodes, serverID)
}
