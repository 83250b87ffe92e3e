package fsm

import (
	"cmp"
	"fmt"
	"iter"
	"math"
	"strings"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file stores the history: one record for each ended job that the state has forgotten. A
// world that was submitted on its own counts as a job. rules_job_history.go decides when a record
// is added, what its summary says, and when it is too old.
//
// A record is a pastJob. It consists of an encoded summary and a head, which has the few facts by
// which callers select jobs. Worlds and jobs that the state still has get a head on demand, so
// listings select from all three alike.
//
// The invariants are:
//
//   - No two records have the same generation, or the same number at their end. Names can repeat.
//   - Each record is within the bounds of fitsPast, and is in every index of historyTable.
//   - There are at most MaxHistory records. If one more arrives, the owner with the most records
//     loses its oldest. So one busy owner cannot displace the records of the others.
//
// putPast and dropPast are the writes, and feed the digest. loadPast reads a record of a state
// file. The script history_age.txt shows a history that is saved and restored.

// MaxHistory bounds the records of the history.
const MaxHistory = 200_000

// putPast shortens the summary of an ended job, and adds it to the history. signed has the owner's
// Unix user and token, which the record keeps.
func (s *State) putPast(h jobHead, v *musterv1.JobSummary, signed *musterv1.WorldRecord, deleted bool) {
	shortenSummary(v)
	v.Deleted = deleted
	encoded, err := deterministic.Marshal(v)
	p := &pastJob{jobHead: h, encoded: encoded, isPrivate: v.Private}
	if v.Private || s.follows(personalJobsAreClosed) {
		p.proof = ownerProof{unixUser: signed.UnixUser, serial: signed.OwnerSerial}
	}
	if err != nil || !s.fitsPast(p) || s.history.collidesWith(p) {
		return // only an altered state file leads here
	}
	s.history.add(p)
	s.entry.digest.message(p.record())
	if s.history.byEnd.Len() > MaxHistory {
		s.dropPast(s.history.firstToDrop())
	}
}

// dropPast removes a record from the history.
func (s *State) dropPast(p *pastJob) {
	s.history.remove(p)
	s.entry.digest.dropped("past job", &musterv1.PastJob{Ended: p.ended})
}

// loadPast adds a record of a state file. It rejects a record that would break an invariant, and
// any record in a state whose rules have no history.
func (s *State) loadPast(rec *musterv1.PastJob) error {
	p, err := decodePast(rec)
	isValid := err == nil && len(rec.ProtoReflect().GetUnknown()) <= MaxName && s.fitsPast(p)
	hasRoom := s.follows(jobsLeaveHistory) && s.history.byEnd.Len() != MaxHistory
	if !isValid || !hasRoom || s.history.collidesWith(p) {
		return fmt.Errorf("%w: a record of the history: %w", ErrStateFile, errBounds)
	}
	s.history.add(p)
	return nil
}

// maxPastBytes bounds the encoded summary of a record, with the longest names and numbers.
const maxPastBytes = maxPastTexts + 3*MaxName + 256

// fitsPast reports whether a record is within its bounds, and describes a job that can have ended
// in this state.
func (s *State) fitsPast(p *pastJob) bool {
	maxBytes := maxPastBytes
	if s.follows(jobsKeepAccounts) {
		maxBytes += maxAccountBytes
	}
	if s.follows(summariesAreTyped) {
		maxBytes += maxSubmitter + 16 // with its tag, and the way of the failure
	}
	if s.follows(jobsHaveBatchRecords) {
		maxBytes += maxBatchBytes + maxRunBytes
	}
	if s.follows(grantsAreRecorded) {
		maxBytes += maxPastBillBytes
	}
	isBounded := fitsWorldName(p.name) && len(p.encoded) <= maxBytes
	hasEnded := isFinal(p.status) && p.ended > 0 && s.arePast(p.endedNs)
	hasDrawnNumbers := p.generation > 0 && s.areDrawn(p.ended, p.generation)
	if !isBounded || !hasEnded || !hasDrawnNumbers {
		return false
	}
	return p.proof == ownerProof{} || s.hasValidUserFields(p.asWorld())
}

// pastJob is a record of the history. Its summary stays encoded, which takes less memory and gives
// the garbage collector fewer pointers to follow.
type pastJob struct {
	jobHead
	encoded   []byte // the JobSummary
	isPrivate bool
	proof     ownerProof
}

// ownerProof is what a caller must have, besides the owner's name, to count as the owner of a
// private or personal job. PermitRead checks it.
type ownerProof struct {
	unixUser string
	serial   uint64 // of the token that has submitted the job, if there is no Unix user
}

// record returns p as a state file and the digest have it.
func (p *pastJob) record() *musterv1.Record {
	rec := &musterv1.PastJob{
		Ended: p.ended, EndedNs: p.endedNs, Summary: p.encoded, UnixUser: p.proof.unixUser, OwnerSerial: p.proof.serial,
	}
	return &musterv1.Record{Body: &musterv1.Record_PastJob{PastJob: rec}}
}

// decodePast undoes pastJob.record. Most of the head comes from the summary.
func decodePast(rec *musterv1.PastJob) (*pastJob, error) {
	v := &musterv1.JobSummary{}
	if err := proto.Unmarshal(rec.Summary, v); err != nil {
		return nil, err
	}
	head := jobHead{
		name:       v.Job,
		owner:      v.Owner,
		team:       v.Team,
		generation: v.Generation,
		ended:      rec.Ended,
		endedNs:    rec.EndedNs,
		endedMs:    v.EndedUnixMs,
		kind:       v.Kind,
		status:     v.Status,
	}
	proof := ownerProof{unixUser: rec.UnixUser, serial: rec.OwnerSerial}
	return &pastJob{jobHead: head, encoded: rec.Summary, isPrivate: v.Private, proof: proof}, nil
}

// summary decodes the summary of p. The caller may change the result.
func (p *pastJob) summary() *musterv1.JobSummary {
	v := &musterv1.JobSummary{}
	_ = proto.Unmarshal(p.encoded, v) // this cannot fail: putPast has encoded it, or loadPast has checked it
	return v
}

// condition returns how the job of p has ended.
func (p *pastJob) condition() *musterv1.Condition {
	v := p.summary()
	return &musterv1.Condition{Status: p.status, Reason: v.Reason, Detail: v.Detail, SinceNs: p.endedNs, SinceUnixMs: p.endedMs}
}

// asWorld returns a job as the record of a world, so that the rules about the owners of worlds
// apply to it. The history does not know which jobs had an environment, so all count as personal.
func (p *pastJob) asWorld() *musterv1.WorldRecord {
	return &musterv1.WorldRecord{
		World:       p.name,
		Team:        p.team,
		Owner:       p.owner,
		UnixUser:    p.proof.unixUser,
		OwnerSerial: p.proof.serial,
		Spec:        &musterv1.WorldSpec{Private: p.isPrivate, Environment: &musterv1.Environment{}},
	}
}

// jobHead has the facts by which callers select a world, a job or a record of the history.
type jobHead struct {
	name, owner, team string
	generation        uint64
	ended             uint64 // the state's number at the end; 0 while the job lives
	endedNs, endedMs  int64  // the cluster clock and the wall clock at the end
	kind              musterv1.JobSummary_Kind
	status            musterv1.Status
}

// headOfWorld returns the head of a living or ended world.
func headOfWorld(rec *musterv1.WorldRecord) jobHead {
	h := jobHead{name: rec.World, owner: rec.Owner, team: rec.Team, generation: rec.Generation}
	h.kind = musterv1.JobSummary_KIND_WORLD
	return h.withCondition(rec.Condition, rec.Ended)
}

// head returns the head of a living or ended job. The record of a job stays Live when its worlds
// return to the queue, but its head is Pending while they are all there.
func (j *job) head() jobHead {
	h := jobHead{name: j.name(), owner: j.rec.Owner, team: j.rec.Team, generation: j.rec.Generation}
	h.kind = musterv1.JobSummary_KIND_ROLES
	if j.isArray() {
		h.kind = musterv1.JobSummary_KIND_ARRAY
	}
	h = h.withCondition(j.rec.Condition, j.rec.Ended)
	if h.status == musterv1.Status_STATUS_LIVE && j.isWhollyQueued() {
		h.status = musterv1.Status_STATUS_PENDING
	}
	return h
}

// withCondition returns h with the status of a condition. If ended is not 0, the job has ended at
// that number, and the condition has the time of the end.
func (h jobHead) withCondition(c *musterv1.Condition, ended uint64) jobHead {
	h.status = c.Status
	if ended != 0 {
		h.ended = ended
		h.endedNs, h.endedMs = c.SinceNs, c.SinceUnixMs
	}
	return h
}

// isWhollyQueued reports whether all worlds of j wait for hosts, as they do after a preemption.
// That is the case if no world has a host, and at least one is Pending.
func (j *job) isWhollyQueued() bool {
	hasPendingWorld := false
	for _, w := range j.worlds() {
		if w.places.Len() > 0 {
			return false
		}
		if w.rec.Condition.Status == musterv1.Status_STATUS_PENDING {
			hasPendingWorld = true
		}
	}
	return hasPendingWorld
}

// historyTable has the records of the history. All fields but byEnd are derived.
type historyTable struct {
	byEnd        *btree.BTreeG[*pastJob] // by the number at the end; a snapshot shares its nodes
	byOwner      *btree.BTreeG[*pastJob] // by owner, and then by end
	byName       *btree.BTreeG[*pastJob] // by suffixOf the name, by name, and then by generation
	byGeneration map[uint64]*pastJob

	counts  map[string]int            // the number of records of each owner
	ranking *btree.BTreeG[ownerCount] // the same counts, by count and then by owner
}

// ownerCount is the number of records that an owner has in the history.
type ownerCount struct {
	owner string
	count int
}

// newHistoryTable returns an empty history.
func newHistoryTable() historyTable {
	return historyTable{
		byEnd: newTree(func(a, b *pastJob) int { return cmp.Compare(a.ended, b.ended) }),
		byOwner: newTree(func(a, b *pastJob) int {
			return cmp.Or(strings.Compare(a.owner, b.owner), cmp.Compare(a.ended, b.ended))
		}),
		byName: newTree(func(a, b *pastJob) int {
			if order := strings.Compare(suffixOf(a.name), suffixOf(b.name)); order != 0 {
				return order
			}
			return cmp.Or(strings.Compare(a.name, b.name), cmp.Compare(a.generation, b.generation))
		}),
		byGeneration: map[uint64]*pastJob{},
		counts:       map[string]int{},
		ranking: newTree(func(a, b ownerCount) int {
			return cmp.Or(a.count-b.count, strings.Compare(a.owner, b.owner))
		}),
	}
}

// newTree returns an empty tree in the order of compare. It has no lock of its own.
func newTree[T any](compare func(a, b T) int) *btree.BTreeG[T] {
	return btree.NewBTreeGOptions(func(a, b T) bool { return compare(a, b) < 0 }, btree.Options{NoLocks: true})
}

// suffixOf returns the part of a name after its last "-", or the whole name if it has none. For a
// numbered name that is the number. byName sorts by it, so one index finds both names and numbers.
func suffixOf(name string) string { return name[strings.LastIndexByte(name, '-')+1:] }

// collidesWith reports whether the table has a record with the end or the generation of p.
func (t *historyTable) collidesWith(p *pastJob) bool {
	_, hasSameEnd := t.byEnd.Get(p)
	return hasSameEnd || t.byGeneration[p.generation] != nil
}

// add adds a record to all indexes. The record must collide with no other.
func (t *historyTable) add(p *pastJob) {
	t.byEnd.Load(p) // as Set, but faster for records that arrive in order
	t.byOwner.Set(p)
	t.byName.Set(p)
	t.byGeneration[p.generation] = p
	t.countOwner(p.owner, +1)
}

// remove undoes add.
func (t *historyTable) remove(p *pastJob) {
	t.byEnd.Delete(p)
	t.byOwner.Delete(p)
	t.byName.Delete(p)
	delete(t.byGeneration, p.generation)
	t.countOwner(p.owner, -1)
}

// countOwner changes the number of records of an owner, and moves the owner in the ranking.
func (t *historyTable) countOwner(owner string, by int) {
	t.ranking.Delete(ownerCount{owner, t.counts[owner]})
	addCount(t.counts, owner, by)
	if t.counts[owner] > 0 {
		t.ranking.Set(ownerCount{owner, t.counts[owner]})
	}
}

// firstToDrop returns the oldest record of the owner that has the most. Among owners with equally
// many, the greatest name loses a record.
func (t *historyTable) firstToDrop() (oldest *pastJob) {
	top, _ := t.ranking.Max()
	t.byOwner.Ascend(&pastJob{jobHead: jobHead{owner: top.owner}}, func(p *pastJob) bool {
		oldest = p
		return false
	})
	return oldest
}

// endedBy yields the records of an owner whose jobs had ended when the state was at a number, the
// latest end first. An empty owner means all owners.
func (t *historyTable) endedBy(number uint64, owner string) iter.Seq[*pastJob] {
	return func(yield func(*pastJob) bool) {
		from := &pastJob{jobHead: jobHead{ended: number, owner: owner}}
		if owner == "" {
			t.byEnd.Descend(from, yield)
		} else {
			t.byOwner.Descend(from, func(p *pastJob) bool { return p.owner == owner && yield(p) })
		}
	}
}

// named yields the records of a name, the latest generation first.
func (t *historyTable) named(name string) iter.Seq[*pastJob] {
	return func(yield func(*pastJob) bool) {
		from := &pastJob{jobHead: jobHead{name: name, generation: math.MaxUint64}}
		t.byName.Descend(from, func(p *pastJob) bool { return p.name == name && yield(p) })
	}
}

// withSuffix yields the records whose names have a suffix, as suffixOf defines it.
func (t *historyTable) withSuffix(suffix string) iter.Seq[*pastJob] {
	return func(yield func(*pastJob) bool) {
		from := &pastJob{jobHead: jobHead{name: "\x00-" + suffix}} // precedes all valid names with that suffix
		t.byName.Ascend(from, func(p *pastJob) bool { return suffixOf(p.name) == suffix && yield(p) })
	}
}
