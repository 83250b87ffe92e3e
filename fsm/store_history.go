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

// jobHead has the facts by which callers select a world, a job or a record of the history.
type jobHead struct {
	name, owner, team string
	generation        uint64
	ended             uint64 // number at the end; 0 while it lives
	endedNs, endedMs  int64  // cluster clock and wall clock
	kind              musterv1.JobSummary_Kind
	status            musterv1.Status
}

func headOfWorld(rec *musterv1.WorldRecord) jobHead {
	h := jobHead{name: rec.World, owner: rec.Owner, team: rec.Team, generation: rec.Generation, kind: musterv1.JobSummary_KIND_WORLD}
	return h.with(rec.Condition, rec.Ended)
}

func (j *job) head() jobHead {
	h := jobHead{name: j.name(), owner: j.rec.Owner, team: j.rec.Team, generation: j.rec.Generation, kind: musterv1.JobSummary_KIND_ROLES}
	if j.isArray() {
		h.kind = musterv1.JobSummary_KIND_ARRAY
	}
	if h = h.with(j.rec.Condition, j.rec.Ended); h.status == musterv1.Status_STATUS_LIVE && j.isWhollyQueued() {
		h.status = musterv1.Status_STATUS_PENDING
	}
	return h
}

// isWhollyQueued reports whether all worlds of j wait for hosts, as they do after a preemption.
func (j *job) isWhollyQueued() (waits bool) {
	for _, w := range j.worlds() {
		if w.places.Len() > 0 {
			return false
		}
		waits = waits || w.rec.Condition.Status == musterv1.Status_STATUS_PENDING
	}
	return waits
}

func (h jobHead) with(c *musterv1.Condition, ended uint64) jobHead {
	if h.status = c.Status; ended != 0 {
		h.ended, h.endedNs, h.endedMs = ended, c.SinceNs, c.SinceUnixMs
	}
	return h
}

// pastJob is a record of the history. Its summary stays encoded, which takes less memory and gives
// the garbage collector fewer pointers to follow.
type pastJob struct {
	jobHead
	encoded []byte
	private *ownerProof // nil unless the job is private
}

// ownerProof is what an owner must have besides its name; see permitActAs.
type ownerProof struct {
	unixUser string
	serial   uint64
}

// asWorld returns what the rules about owners read of a private job; nil for any other.
func (p *pastJob) asWorld() *musterv1.WorldRecord {
	if p.private == nil {
		return nil
	}
	return &musterv1.WorldRecord{
		World: p.name, Team: p.team, Owner: p.owner, UnixUser: p.private.unixUser, OwnerSerial: p.private.serial,
		Spec: &musterv1.WorldSpec{Private: true},
	}
}

func (p *pastJob) summary() *musterv1.JobSummary {
	v := &musterv1.JobSummary{}
	_ = proto.Unmarshal(p.encoded, v) // this process has encoded or checked it
	return v
}

func (p *pastJob) record() *musterv1.Record {
	rec := &musterv1.PastJob{Ended: p.ended, EndedNs: p.endedNs, Summary: p.encoded}
	if p.private != nil {
		rec.UnixUser, rec.OwnerSerial = p.private.unixUser, p.private.serial
	}
	return &musterv1.Record{Body: &musterv1.Record_PastJob{PastJob: rec}}
}

// historyTable has the records of the history. All but byEnd is derived.
type historyTable struct {
	byEnd        *btree.BTreeG[*pastJob] // a snapshot shares its nodes
	byOwner      *btree.BTreeG[*pastJob] // and then by end
	byName       *btree.BTreeG[*pastJob] // by suffixOf the name, by name, and then by generation
	byGeneration map[uint64]*pastJob
	counts       map[string]int // by owner
	ranking      *btree.BTreeG[ownerCount]
}

type ownerCount struct {
	owner string
	count int
}

func newTree[T any](compare func(a, b T) int) *btree.BTreeG[T] {
	return btree.NewBTreeGOptions(func(a, b T) bool { return compare(a, b) < 0 }, btree.Options{NoLocks: true})
}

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
		ranking:      newTree(func(a, b ownerCount) int { return cmp.Or(a.count-b.count, strings.Compare(a.owner, b.owner)) }),
	}
}

// suffixOf returns the part of a name after its last "-", which is the number of a numbered name.
func suffixOf(name string) string { return name[strings.LastIndexByte(name, '-')+1:] }

// add reports false if another record has the end or the generation of p.
func (t *historyTable) add(p *pastJob) bool {
	if _, taken := t.byEnd.Get(p); taken || t.byGeneration[p.generation] != nil {
		return false
	}
	t.byEnd.Load(p)
	t.byOwner.Set(p)
	t.byName.Set(p)
	t.byGeneration[p.generation] = p
	t.count(p.owner, +1)
	return true
}

func (t *historyTable) remove(p *pastJob) {
	t.byEnd.Delete(p)
	t.byOwner.Delete(p)
	t.byName.Delete(p)
	delete(t.byGeneration, p.generation)
	t.count(p.owner, -1)
}

func (t *historyTable) count(owner string, by int) {
	t.ranking.Delete(ownerCount{owner, t.counts[owner]})
	if addCount(t.counts, owner, by); t.counts[owner] > 0 {
		t.ranking.Set(ownerCount{owner, t.counts[owner]})
	}
}

// surplus returns the oldest record of the owner that has the most.
func (t *historyTable) surplus() (oldest *pastJob) {
	top, _ := t.ranking.Max()
	t.byOwner.Ascend(&pastJob{jobHead: jobHead{owner: top.owner}}, func(p *pastJob) bool {
		oldest = p
		return false
	})
	return oldest
}

// endedBy yields the records that had ended at a number, the latest first. An empty owner means
// all owners.
func (t *historyTable) endedBy(number uint64, owner string) iter.Seq[*pastJob] {
	return func(yield func(*pastJob) bool) {
		if from := (&pastJob{jobHead: jobHead{ended: number, owner: owner}}); owner == "" {
			t.byEnd.Descend(from, yield)
		} else {
			t.byOwner.Descend(from, func(p *pastJob) bool { return p.owner == owner && yield(p) })
		}
	}
}

// named yields the records of a name, the latest first.
func (t *historyTable) named(name string) iter.Seq[*pastJob] {
	return func(yield func(*pastJob) bool) {
		from := &pastJob{jobHead: jobHead{name: name, generation: math.MaxUint64}}
		t.byName.Descend(from, func(p *pastJob) bool { return p.name == name && yield(p) })
	}
}

// withSuffix yields the records whose names have a suffix.
func (t *historyTable) withSuffix(suffix string) iter.Seq[*pastJob] {
	return func(yield func(*pastJob) bool) {
		from := &pastJob{jobHead: jobHead{name: "\x00-" + suffix}}
		t.byName.Ascend(from, func(p *pastJob) bool { return suffixOf(p.name) == suffix && yield(p) })
	}
}

func (s *State) putPast(h jobHead, v *musterv1.JobSummary, signed *musterv1.WorldRecord, deleted bool) {
	shorten(v)
	v.Deleted = deleted
	encoded, err := deterministic.Marshal(v)
	p := &pastJob{h, encoded, nil}
	if v.Private {
		p.private = &ownerProof{signed.UnixUser, signed.OwnerSerial}
	}
	if err != nil || !s.fitsPast(p) || !s.history.add(p) { // only an altered state file leads here
		return
	}
	s.entry.digest.message(p.record())
	if s.history.byEnd.Len() > MaxHistory {
		s.dropPast(s.history.surplus())
	}
}

func (s *State) dropPast(p *pastJob) {
	s.history.remove(p)
	s.entry.digest.dropped("past job", &musterv1.PastJob{Ended: p.ended})
}

// loadPast adds a record of a file.
func (s *State) loadPast(rec *musterv1.PastJob) error {
	v := &musterv1.JobSummary{}
	err := proto.Unmarshal(rec.Summary, v)
	p := &pastJob{jobHead{v.Job, v.Owner, v.Team, v.Generation, rec.Ended, rec.EndedNs, v.EndedUnixMs, v.Kind, v.Status}, rec.Summary, nil}
	if v.Private {
		p.private = &ownerProof{rec.UnixUser, rec.OwnerSerial}
	}
	fit := err == nil && len(rec.ProtoReflect().GetUnknown()) <= MaxName && s.fitsPast(p)
	if !fit || !s.follows(jobsLeaveHistory) || s.history.byEnd.Len() == MaxHistory || !s.history.add(p) {
		return fmt.Errorf("%w: a record of the history: %w", ErrStateFile, errBounds)
	}
	return nil
}
