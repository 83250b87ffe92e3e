package fsm

import (
	"iter"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// addWorld adds a living world to the indexes.
func (s *State) addWorld(name string, generation uint64, w *world) {
	s.worlds[name], s.byGeneration[generation] = w, w
	s.names.Insert(name)
	s.generations.Insert(generation)
}

// dropWorld removes a world from the indexes, and frees its hosts.
func (s *State) dropWorld(w *world) {
	for _, p := range w.places.Values() {
		s.vacate(w, p)
	}
	s.endWait(w)
	s.hosted -= hostedRanks(w.rec.Spec)
	s.pool.victims.Delete(w.rec.Generation)
	delete(s.worlds, w.rec.World)
	delete(s.byGeneration, w.rec.Generation)
	s.names.Delete(w.rec.World)
	s.generations.Delete(w.rec.Generation)
}

// worldsFrom yields the living worlds in order of their names, from one on.
func (s *State) worldsFrom(first string) iter.Seq2[string, *world] {
	return func(yield func(string, *world) bool) {
		s.names.Ascend(first, func(name string) bool { return yield(name, s.worlds[name]) })
	}
}

// world is a living world: its record, the slots of its members, and counts of them. The pool is
// one whose members are hosts.
type world struct {
	rec     *musterv1.WorldRecord
	members rankTable

	places   btree.Map[uint32, *musterv1.PlaceRecord] // those that have a host
	reserved btree.Map[string, *host]                 // hosts that are reserved for it, by name
	vacant   []uint32                                 // places that want a host, ascending; not empty: it waits
	held     Room                                     // by its places

	// For rules of version 1.
	demand *countedDemand        // while it waits, unless that began with this command
	queued *musterv1.WorldRecord // rec, if fillPlaces has nothing to change in it; see isBlocked

	// Workers that are managed by the system: all, those that are healthy, those that have completed.
	// The world is Live if all are healthy.
	joined, healthy, completed uint32
	// Workers that have failed.
	failed uint32
	// Ranks that hosts run and that are lost, and those of them whose hosts are lost as well.
	lost, hostless uint32
	// Members that are Alive: all, those that hosts have started, those with failed actors.
	alive struct{ all, started, withFailedActors uint32 }
	// Supervised members of any role, and those of them that are not healthy.
	supervised uint32
	unhealthy  btree.Set[uint32] // by rank

	// Set while a command is applied, see world_settle.go.
	touched bool
	reason  string

	gathering  *gathering // its open event, while an entry is applied
	undigested bool       // it is among digester.worlds
}

func newWorld() *world { return &world{} }

// updateWorld stores a changed copy of w's record.
func (s *State) updateWorld(w *world, change func(rec *musterv1.WorldRecord)) {
	rec := proto.CloneOf(w.rec)
	change(rec)
	s.putWorld(w, rec)
}

// updateRecord is updateWorld for a world that may have ended.
func (s *State) updateRecord(generation uint64, change func(rec *musterv1.WorldRecord)) {
	if w := s.byGeneration[generation]; w != nil {
		s.updateWorld(w, change)
		return
	}
	i := s.endedIndex(generation)
	s.ended[i] = proto.CloneOf(s.ended[i])
	change(s.ended[i])
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Ended{Ended: s.ended[i]}})
}

// putWorld stores the record of w.
func (s *State) putWorld(w *world, rec *musterv1.WorldRecord) {
	w.rec = rec
	if w.places.Len()+len(w.vacant) > 0 {
		s.worldChanged(w)
	}
	if s.entry.digest.world(w); !s.follows(hashesWorldOncePerCommand) {
		s.entry.digest.flushWorlds()
	}
}
