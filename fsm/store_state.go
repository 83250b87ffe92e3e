package fsm

import (
	"github.com/tidwall/btree"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// State is the replicated state of a cluster. Create it with New. It is not safe for concurrent
// use.
type State struct {
	core   *musterv1.CoreRecord // changed in place, so only copies of it are returned
	digest [32]byte

	nodes        map[string]*musterv1.NodeRecord
	worlds       map[string]*world
	byGeneration map[uint64]*world
	names        btree.Set[string] // names of worlds, in order
	generations  btree.Set[uint64] // of worlds, in order
	hosted       int               // derived: the sum of hostedRanks over the living worlds
	pool         pool
	teams        btree.Map[string, *musterv1.TeamRecord] // that have limits
	held         map[string]Holding                      // derived: by team, none that is zero
	owned        Owned                                   // derived
	usage        []*musterv1.Usage                       // in the order of compareUsage
	detached     map[id.Seat]*record
	inOrder      *btree.BTreeG[id.Seat] // the Detached members, in order
	stops        map[uint64]*stop
	ended        []*musterv1.WorldRecord        // oldest end first
	endedNames   map[string]int                 // how many of those have each name
	endedOfTeam  map[string]int                 // and each team
	endedTasks   map[string]int                 // the same for completed tasks
	environments btree.Map[string, environment] // by id
	outcomes     outcomeTable
	jobs         jobTable
	history      historyTable
	requests     requestTable
	events       eventLog
	backlogs     []*musterv1.Backlog                        // by generation
	archives     btree.Map[string, *musterv1.ArchiveRecord] // by archiveKey
	staged       *staged
	access       *accessTable
	audit        []*musterv1.Event // oldest first

	// Members, by slot. Records are replaced, never changed. Last reports are apart because they
	// change all the time.
	recs       column[*record]
	lastReport column[int64]
	alive      []uint64 // the incarnation of a member that is Alive, else 0
	free       []Slot
	unhealthy  uint32   // number of supervised members that are not healthy
	shared     interner // strings in their records

	pending      map[id.Seat][]pendingOrder // derived: due orders by addressee, ascending, see member_orders.go
	pendingCount int                        // how many those are

	entry entryContext
}

// entryContext is set while an entry is applied.
type entryContext struct {
	wallMs   int64
	stampNs  int64
	rights   Rights // of the present command
	caller   string // its caller, if events name it
	effects  Effects
	broken   []string
	digest   digester
	touched  []*world     // to be settled
	jobs     []*job       // likewise
	gathered []*gathering // open events
}

// New returns an empty state.
func New() *State {
	return &State{
		core:         &musterv1.CoreRecord{},
		nodes:        map[string]*musterv1.NodeRecord{},
		worlds:       map[string]*world{},
		byGeneration: map[uint64]*world{},
		detached:     map[id.Seat]*record{},
		inOrder:      btree.NewBTreeGOptions(func(a, b id.Seat) bool { return a.Compare(b) < 0 }, btree.Options{NoLocks: true}),
		stops:        map[uint64]*stop{},
		endedNames:   map[string]int{},
		endedOfTeam:  map[string]int{},
		endedTasks:   map[string]int{},
		outcomes:     outcomeTable{worlds: map[uint64]worldOutcomes{}},
		pool:         newPool(),
		jobs:         newJobTable(),
		history:      newHistoryTable(),
		held:         map[string]Holding{},
		owned:        Owned{},
		requests:     newRequestTable(),
		events:       newEventLog(),
		access:       newAccessTable(),
		pending:      map[id.Seat][]pendingOrder{},
	}
}

// draw returns the next number. Numbers identify incarnations, orders, operations and events.
func (s *State) draw() uint64 {
	s.core.Number++
	return s.core.Number
}

// Unused reports whether the state has never had a world and was never restored.
func (s *State) Unused() bool { return s.core.Generation == 0 && s.core.RestoreEpoch == 0 }
