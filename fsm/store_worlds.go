package fsm

import (
	"iter"
	"slices"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file stores worlds, in three tables:
//
//	living worlds   Each is a world: a record, with the members, places and counts that belong to it.
//	                s.worlds and s.byGeneration find it. s.names and s.generations give an order.
//	ended worlds    s.ended has only their records, in the order of their ends. A name may occur
//	                several times, and may belong to a living world too.
//	environments    s.environments has the encrypted variables of submitters. Specs refer to them by
//	                id, so equal variables are stored once.
//
// A record is replaced, never changed, because readers and snapshots may still use it. So w.rec is
// another pointer after each updateWorld, and a copy of that pointer keeps the old values.
//
// The functions add… only maintain indexes and counts, so the loader can use them too. The
// functions put… and update… also feed the digest.
//
// rules_world_create.go and rules_world_end.go decide when a world enters and leaves these tables.
// The script testdata/retention.txt shows how long an ended world stays.

// world is a living world: its record, the slots of its members, and counts of them. The pool has
// such a value too, whose members are the hosts.
type world struct {
	rec     *musterv1.WorldRecord
	members rankTable

	// places has the places that have a host, by index.
	places btree.Map[uint32, *musterv1.PlaceRecord]
	// reserved has the hosts that are reserved for the world, by name.
	reserved btree.Map[string, *host]
	// vacant lists the places that want a host, ascending. The world waits if there are any.
	vacant []uint32
	// allocation is the room that the places take on their hosts.
	allocation Room

	// Only the rules of version 1 use these two fields (rules_pool_version1.go). demand is set while
	// the world waits, unless the wait began with this command. queued equals rec as long as placement
	// has nothing to change in that record.
	demand *countedDemand
	queued *musterv1.WorldRecord

	// These count the workers that the system manages: all of them, the healthy ones, and the
	// completed ones. The world is Live if all are healthy.
	joined, healthy, completed uint32
	// failed counts the workers that have failed.
	failed uint32
	// lost counts the hosted ranks that are lost. hostless counts those of them whose hosts are lost
	// as well.
	lost, hostless uint32
	// alive counts the members that are Alive: all of them, those that hosts have started, and those
	// with failed actors.
	alive struct{ all, started, withFailedActors uint32 }
	// image counts the runs that wait before their start, by their Assignment.image_wait.
	image struct{ fetching, fetched uint32 }
	// supervised counts the supervised members of any role. unhealthy has the ranks of those that are
	// not healthy.
	supervised uint32
	unhealthy  btree.Set[uint32]

	// These are set while a command is applied (rules_world_status.go). touched means that the world
	// must be settled. reason describes what has just made it unhealthy.
	touched bool
	reason  string
	// hostHasChanged means that settleWaits must check its places.
	hostHasChanged bool
	// masterMayHaveAnswered means that settleMasterWait must check its places.
	masterMayHaveAnswered bool
	// knownEnd is set by a restore if the world has ended since the backup.
	knownEnd *knownEnd

	// gathering is the world's open event, while an entry is applied.
	gathering *gathering
	// undigested means that the record has changed, and that the digester has yet to hash it.
	undigested bool
}

// newWorld returns a world without a record, which is in no index yet.
func newWorld() *world { return &world{} }

// addWorld adds a living world to the indexes.
func (s *State) addWorld(name string, generation uint64, w *world) {
	s.worlds[name] = w
	s.byGeneration[generation] = w
	s.names.Insert(name)
	s.generations.Insert(generation)
	s.indexLease(w.rec)
	s.indexPredecessors(w.rec)
	s.pool.deferrals.replaceWorld(nil, w.rec)
}

// indexPredecessors notes whether a living world has predecessors. rec may be nil. A world stays in
// the index until its stop is over, since forgetStops must keep that operation.
func (s *State) indexPredecessors(rec *musterv1.WorldRecord) {
	if len(rec.GetPredecessors()) > 0 && s.byGeneration[rec.Generation] != nil {
		s.preceded.Insert(rec.Generation)
	} else if rec.GetStop() == 0 {
		s.preceded.Delete(rec.GetGeneration())
	}
}

// indexLease notes a world with a lease, unless its job stands for it. rec may be nil.
func (s *State) indexLease(rec *musterv1.WorldRecord) {
	if rec.GetSpec().GetLease() != nil && rec.Replica == nil && s.byGeneration[rec.Generation] != nil {
		s.leased.Insert(rec.Generation)
	}
}

// updateWorld stores a changed copy of w's record.
func (s *State) updateWorld(w *world, change func(rec *musterv1.WorldRecord)) {
	rec := proto.CloneOf(w.rec)
	change(rec)
	s.putWorld(w, rec)
}

// putWorld stores the record of w. The scheduler learns of the change if w has or wants hosts.
func (s *State) putWorld(w *world, rec *musterv1.WorldRecord) {
	s.pool.deferrals.replaceWorld(w.rec, rec)
	w.rec = rec
	s.indexLease(rec)
	s.indexPredecessors(rec)
	if w.places.Len() > 0 || len(w.vacant) > 0 {
		s.worldChanged(w)
	}
	s.entry.digest.world(w)
	if !s.follows(hashesWorldOncePerCommand) { // Older rules hash each version of the record.
		s.entry.digest.flushWorlds()
	}
}

// dropWorld frees the hosts of a living world, and removes the world from the indexes.
func (s *State) dropWorld(w *world) {
	for _, p := range w.places.Values() {
		s.vacatePlace(w, p)
	}
	s.endWait(w)
	s.hosted -= hostedRanks(w.rec.Spec)
	s.pool.victims.Delete(w.rec.Generation)
	s.pool.deferrals.replaceWorld(w.rec, nil)
	delete(s.worlds, w.rec.World)
	delete(s.byGeneration, w.rec.Generation)
	s.names.Delete(w.rec.World)
	s.generations.Delete(w.rec.Generation)
	s.leased.Delete(w.rec.Generation)
	s.preceded.Delete(w.rec.Generation)
}

// dropUncreatedWorld drops a world that was never created, and its events. No record remains.
func (s *State) dropUncreatedWorld(w *world) {
	s.dropWorld(w)
	s.core.LastWorldDropped = s.core.Number
	s.entry.digest.dropped("world", w.rec)
	delete(s.events.worlds, w.rec.Generation)
}

// worldsFrom yields the living worlds in the order of their names, beginning at first.
func (s *State) worldsFrom(first string) iter.Seq2[string, *world] {
	return func(yield func(string, *world) bool) {
		s.names.Ascend(first, func(name string) bool { return yield(name, s.worlds[name]) })
	}
}

// The table of ended worlds follows.

// putEndedWorld stores the record of a world that has just ended.
func (s *State) putEndedWorld(rec *musterv1.WorldRecord) {
	s.addEnded(rec)
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Ended{Ended: rec}})
}

// addEnded appends a record to the ended worlds.
func (s *State) addEnded(rec *musterv1.WorldRecord) {
	s.ended = append(s.ended, rec)
	s.countEnded(rec, +1)
}

// ownerKey identifies an owner. Owners in different teams may have the same name.
type ownerKey struct{ team, name string }

func ownerOf(rec *musterv1.WorldRecord) ownerKey { return ownerKey{rec.Team, rec.Owner} }

// jobKey identifies the job of a task or replica, even if the state has forgotten that job.
type jobKey struct {
	owner      ownerKey
	generation uint64
}

func jobKeyOf(rec *musterv1.WorldRecord) jobKey {
	return jobKey{ownerOf(rec), rec.Replica.GetGeneration()}
}

// countEnded adds an ended world to the derived counts, or removes it. by is +1 or -1.
func (s *State) countEnded(rec *musterv1.WorldRecord, by int) {
	addCount(s.endedNames, rec.World, by)
	addCount(s.endedOfTeam, rec.Team, by)
	if isCompletedTask(rec) {
		addCount(s.endedTasks, rec.Team, by)
	}
	addCount(s.endedOfOwner, ownerOf(rec), by)
	if rec.Replica != nil {
		addCount(s.endedOfJob, jobKeyOf(rec), by)
		if rec.GetCondition().GetStatus() == musterv1.Status_STATUS_FAILED {
			addCount(s.failedOfJob, jobKeyOf(rec), by)
		}
	}
}

// moveEndedToHistory drops s.ended[i], and leaves its summary in the history.
func (s *State) moveEndedToHistory(i int) {
	s.recordWorld(s.ended[i], false)
	s.deleteEnded(i, false)
}

// deleteEnded drops s.ended[i] with its outcomes and events, and releases what the record refers
// to. Events that the world's receiver has not confirmed move to a backlog.
func (s *State) deleteEnded(i int, onRequest bool) {
	rec := s.ended[i]
	s.ended = slices.Delete(s.ended, i, i+1)
	s.countEnded(rec, -1)
	s.core.LastWorldDropped = s.core.Number
	s.entry.digest.dropped("ended", rec)
	s.dropEnvironmentReference(rec.Spec)
	s.outcomes.drop(rec.Generation)
	s.keepBacklog(rec)
	s.noteLostMail(rec.World, rec.Outbox)
	s.releaseArchive(rec)
	delete(s.events.worlds, rec.Generation)
	s.emitDropped(rec, "was forgotten", onRequest)
	s.forgetStops()
}

// endedIndex returns the index of an ended world in s.ended; -1 if there is no record of it.
func (s *State) endedIndex(generation uint64) int {
	return slices.IndexFunc(s.ended, func(rec *musterv1.WorldRecord) bool { return rec.Generation == generation })
}

// latestEnded returns the last ended world of a name; nil if there is no record of any.
func (s *State) latestEnded(name string) *musterv1.WorldRecord {
	if s.endedNames[name] == 0 { // This spares most new worlds the search.
		return nil
	}
	for _, rec := range slices.Backward(s.ended) {
		if rec.World == name {
			return rec
		}
	}
	return nil
}

// endedAt returns the ended world that had a name when the state was at a number; nil if there is
// no record of such a world.
func (s *State) endedAt(name string, number uint64) *musterv1.WorldRecord {
	for _, rec := range s.ended {
		if rec.World == name && rec.Created < number && number < rec.Ended {
			return rec
		}
	}
	return nil
}

// The next functions work on both living and ended worlds.

// latestRecord returns the living world of a name, or else the last ended one; nil if there is
// none.
func (s *State) latestRecord(name string) *musterv1.WorldRecord {
	if w := s.worlds[name]; w != nil {
		return w.rec
	}
	return s.latestEnded(name)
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

// updateWorldRecord is updateWorld for a world that may have ended. Its record must exist.
func (s *State) updateWorldRecord(generation uint64, change func(rec *musterv1.WorldRecord)) {
	if w := s.byGeneration[generation]; w != nil {
		s.updateWorld(w, change)
		return
	}
	i := s.endedIndex(generation)
	s.ended[i] = proto.CloneOf(s.ended[i])
	change(s.ended[i])
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Ended{Ended: s.ended[i]}})
}

// environment is the ciphertext of a submitter's variables, with a reference count. Each job and
// each living or ended world whose spec has its id is one reference. The ciphertext is dropped with
// its last reference.
type environment struct {
	rec        *musterv1.Environment
	references int // derived: the loader counts the references again
}

// sizeOfEnvironment returns the bytes of the ciphertext of e, which may be nil.
func sizeOfEnvironment(e *musterv1.Environment) int64 { return int64(len(e.GetSealed())) }

// sumEnvironments computes State.environmentBytes anew.
func (s *State) sumEnvironments() (bytes int64) {
	for _, e := range s.environments.Values() {
		bytes += sizeOfEnvironment(e.rec)
	}
	return bytes
}

// environmentID returns the key of a spec's environment in s.environments; empty if it has none.
func environmentID(spec *musterv1.WorldSpec) string { return string(spec.GetEnvironment().GetId()) }

// environmentOf returns the ciphertext of a world's environment; nil if it has none.
func (s *State) environmentOf(spec *musterv1.WorldSpec) *musterv1.Environment {
	e, _ := s.environments.Get(environmentID(spec))
	return e.rec
}

// addEnvironmentReference counts one more reference to the environment of a spec, if it has one.
// The first reference stores the ciphertext, which that spec must contain.
func (s *State) addEnvironmentReference(spec *musterv1.WorldSpec) {
	if spec.GetEnvironment() == nil {
		return
	}
	e, known := s.environments.Get(environmentID(spec))
	if !known {
		e.rec = spec.Environment
	}
	e.references++
	s.putEnvironment(e, !known)
}

// dropEnvironmentReference counts one reference less to the environment of a spec, if it has one.
// It drops the ciphertext with the last reference.
func (s *State) dropEnvironmentReference(spec *musterv1.WorldSpec) {
	e, known := s.environments.Get(environmentID(spec))
	if !known {
		return
	}
	e.references--
	if e.references > 0 {
		s.putEnvironment(e, false)
		return
	}
	s.environments.Delete(environmentID(spec))
	s.environmentBytes -= sizeOfEnvironment(e.rec)
	s.entry.digest.dropped("environment", spec.Environment)
}

// putEnvironment stores e. The digest covers a new ciphertext, but not the reference count.
func (s *State) putEnvironment(e environment, hasNewCiphertext bool) {
	old, _ := s.environments.Set(string(e.rec.Id), e)
	s.environmentBytes += sizeOfEnvironment(e.rec) - sizeOfEnvironment(old.rec)
	if hasNewCiphertext {
		s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Environment{Environment: e.rec}})
	}
}
