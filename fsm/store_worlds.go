package fsm

import (
	"iter"
	"slices"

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

func (s *State) addEnded(rec *musterv1.WorldRecord) {
	s.ended = append(s.ended, rec)
	s.countEnded(rec, +1)
}

func (s *State) countEnded(rec *musterv1.WorldRecord, by int) {
	addCount(s.endedNames, rec.World, by)
	addCount(s.endedOfTeam, rec.Team, by)
	if isCompletedTask(rec) {
		addCount(s.endedTasks, rec.Team, by)
	}
}

// dropEnded moves the i-th ended world to the history.
func (s *State) dropEnded(i int) {
	s.recordWorld(s.ended[i], false)
	s.deleteEnded(i)
}

// deleteEnded drops the i-th record of an ended world, and its events.
func (s *State) deleteEnded(i int) {
	rec := s.ended[i]
	s.ended = slices.Delete(s.ended, i, i+1)
	s.countEnded(rec, -1)
	s.core.LastWorldDropped = s.core.Number
	s.entry.digest.dropped("ended", rec)
	s.releaseEnvironment(rec.Spec)
	s.outcomes.drop(rec.Generation)
	s.keepBacklog(rec)
	s.releaseArchive(rec)
	delete(s.events.worlds, rec.Generation)
	s.emitDropped(rec, "was forgotten")
	s.forgetStops()
}

// latestEnded returns the last ended world of a name; nil if there is no record of any.
func (s *State) latestEnded(name string) *musterv1.WorldRecord {
	if s.endedNames[name] == 0 { // as for most new worlds
		return nil
	}
	for _, rec := range slices.Backward(s.ended) {
		if rec.World == name {
			return rec
		}
	}
	return nil
}

// latestRecord returns the living world of a name, or else the last ended one; nil if there is
// none.
func (s *State) latestRecord(name string) *musterv1.WorldRecord {
	if w := s.worlds[name]; w != nil {
		return w.rec
	}
	return s.latestEnded(name)
}

// endedAt returns the ended world that had a name when the state was at a number.
func (s *State) endedAt(name string, number uint64) *musterv1.WorldRecord {
	for _, rec := range s.ended {
		if rec.World == name && rec.Created < number && number < rec.Ended {
			return rec
		}
	}
	return nil
}

// worldRecord returns the record of a living or ended world; nil if there is none.
func (s *State) worldRecord(generation uint64) *musterv1.WorldRecord {
	if w := s.byGeneration[generation]; w != nil {
		return w.rec
	}
	if i := s.endedIndex(generation); i >= 0 {
		return s.ended[i]
	}
	return nil
}

// endedIndex returns the index of an ended world in s.ended; -1 if there is no record of it.
func (s *State) endedIndex(generation uint64) int {
	return slices.IndexFunc(s.ended, func(rec *musterv1.WorldRecord) bool { return rec.Generation == generation })
}

// environment is a ciphertext, and the number of worlds that name it.
type environment struct {
	rec  *musterv1.Environment
	uses int // derived
}

func environmentID(spec *musterv1.WorldSpec) string { return string(spec.GetEnvironment().GetId()) }

// holdEnvironment counts a new world among the users of its environment, which may be new.
func (s *State) holdEnvironment(spec *musterv1.WorldSpec) {
	if spec.GetEnvironment() == nil {
		return
	}
	e, known := s.environments.Get(environmentID(spec))
	if !known {
		e.rec = spec.Environment
	}
	e.uses++
	s.putEnvironment(e, !known)
}

// releaseEnvironment undoes holdEnvironment.
func (s *State) releaseEnvironment(spec *musterv1.WorldSpec) {
	e, known := s.environments.Get(environmentID(spec))
	if !known {
		return
	}
	e.uses--
	if e.uses > 0 {
		s.putEnvironment(e, false)
		return
	}
	s.environments.Delete(environmentID(spec))
	s.entry.digest.dropped("environment", spec.Environment)
}

func (s *State) putEnvironment(e environment, changed bool) {
	s.environments.Set(string(e.rec.Id), e)
	if changed {
		s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Environment{Environment: e.rec}})
	}
}

// environmentOf returns the ciphertext of a world's environment; nil if it has none.
func (s *State) environmentOf(spec *musterv1.WorldSpec) *musterv1.Environment {
	e, _ := s.environments.Get(environmentID(spec))
	return e.rec
}
