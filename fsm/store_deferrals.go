package fsm

import (
	"cmp"

	"github.com/tidwall/btree"

	musterv1 "muster/proto/muster/v1"
)

// This file indexes the deferrals of living worlds and jobs. Their records store the facts, and
// rules_pool_deferral.go has the rules. A load builds the indexes again.

// deferralIndex is derived from WorldRecord.deferral and JobRecord.deferral.
type deferralIndex struct {
	worlds btree.Set[uint64]        // the generations of the deferred worlds
	begins *btree.BTreeG[beginTime] // of worlds and jobs, earliest first
}

// beginTime is the begin time of the world or job with a generation.
type beginTime struct {
	unixMs     int64
	generation uint64
}

func newDeferralIndex() deferralIndex {
	isEarlier := func(a, b beginTime) bool {
		return cmp.Or(cmp.Compare(a.unixMs, b.unixMs), cmp.Compare(a.generation, b.generation)) < 0
	}
	return deferralIndex{begins: btree.NewBTreeGOptions(isEarlier, btree.Options{NoLocks: true})}
}

// replaceWorld follows a change of a world's record. Either record may be nil.
func (x *deferralIndex) replaceWorld(old, next *musterv1.WorldRecord) {
	if old.GetDeferral() != nil {
		x.worlds.Delete(old.Generation)
		x.replaceBegin(old.Generation, old.Deferral, nil)
	}
	if next.GetDeferral() != nil {
		x.worlds.Insert(next.Generation)
		x.replaceBegin(next.Generation, nil, next.Deferral)
	}
}

// replaceBegin follows a change of the deferral of a world or job. Either deferral may be nil.
func (x *deferralIndex) replaceBegin(generation uint64, old, next *musterv1.Deferral) {
	if unixMs := old.GetBeginUnixMs(); unixMs != 0 {
		x.begins.Delete(beginTime{unixMs, generation})
	}
	if unixMs := next.GetBeginUnixMs(); unixMs != 0 {
		x.begins.Set(beginTime{unixMs, generation})
	}
}

// indexDeferral updates r.deferred and r.limited for a world. r.queued must be current.
func (r *role) indexDeferral(position uint32, w *world) {
	r.deferred.Delete(position)
	r.limited.Delete(position)
	d := w.rec.Deferral
	if d == nil || !r.queued.Contains(position) {
		return
	}
	r.deferred.Insert(position)
	if d.Hold == nil && d.BeginUnixMs == 0 {
		r.limited.Insert(position)
	}
}

// MaxHoldReason limits Hold.reason, in bytes.
const MaxHoldReason = 256

// maxBeginUnixMs is the latest begin time, in the year 2255.
const maxBeginUnixMs = int64(maxSeed / 1000)

// fitsDeferral checks the deferral of a world or job, which may be nil. Only a living one has any,
// and it names at least one obstacle.
func fitsDeferral(d *musterv1.Deferral, isLiving bool) bool {
	if d == nil {
		return true
	}
	return isLiving && !isEmptyDeferral(d) && fits(d, MaxHoldReason+MaxName) && isSpanUpTo(d.BeginUnixMs, maxBeginUnixMs)
}

func isEmptyDeferral(d *musterv1.Deferral) bool {
	return d.GetHold() == nil && d.GetBeginUnixMs() == 0 && !d.GetByArray()
}
