package scheduler

import (
	"sync"
	"sync/atomic"
	"unique"

	musterv1 "muster/proto/muster/v1"
)

// The explanation of a wait may take searches over all hosts. So a Result composes it at most once
// for all its readers, and worlds that are alike share it. A sweep of 10,000 equal jobs needs two
// explanations: one for the job with the reservation, and one for the others.
//
// Replan takes none of these locks, so readers never delay the next plan.
//
// Tests: TestSharedExplanations_*.

// explanation has the lazy results of Why, WhyImpossible, Shortage and AwaitsMaintenance for one
// world.
type explanation struct {
	why        func() string
	impossible func() (text string, hasAdvice bool)
	shortage   func() (_ musterv1.JobSummary_Shortage, whyNever string)

	awaitsMaintenance func() bool
}

// likeness is all that the explanation of an ordinary world depends on, apart from its name.
type likeness struct {
	kind             unique.Handle[kind]
	account          int
	lengthNs, stopNs int64
	restraints       restraints
	reason           reason
	isDecided        bool // it has a reason
}

// explanations is the cache of a Result. The zero value is ready for use.
type explanations struct {
	once    sync.Once
	byIndex []atomic.Pointer[explanation]

	mu     sync.Mutex
	shared map[likeness]*explanation
}

// explain returns the explanation for the world at an index of the queue.
func (r *Result) explain(i int) *explanation {
	cache := &r.explanations
	cache.once.Do(func() {
		cache.byIndex = make([]atomic.Pointer[explanation], len(r.Queue))
		cache.shared = map[likeness]*explanation{}
	})
	if known := cache.byIndex[i].Load(); known != nil {
		return known
	}
	cache.byIndex[i].CompareAndSwap(nil, r.sharedExplanation(i))
	return cache.byIndex[i].Load()
}

// sharedExplanation returns the explanation of a world that is like the one at i, or a new one.
func (r *Result) sharedExplanation(i int) *explanation {
	w, why := r.Queue[i].world, r.Queue[i].reason
	if !w.isOrdinary {
		return r.newExplanation(i)
	}
	key := likeness{kind: w.kind, account: w.account, lengthNs: w.lengthNs, stopNs: w.stopNs, restraints: r.pass.wantedRestraints(w)}
	if why != nil {
		key.reason, key.isDecided = *why, true
	}
	cache := &r.explanations
	cache.mu.Lock()
	defer cache.mu.Unlock()
	e := cache.shared[key]
	if e == nil {
		e = r.newExplanation(i)
		cache.shared[key] = e
	}
	return e
}

// IsLimited reports whether Why(i) describes a limit of the team or of the user.
func (r *Result) IsLimited(i int) bool {
	why := r.Queue[i].reason
	impossible, _ := r.explain(i).impossible()
	if impossible != "" || why == nil {
		return false
	}
	return why.kind == overLimit || why.kind == isBehindInTeam || why.kind == isBehindOwn
}

func (r *Result) newExplanation(i int) *explanation {
	e := &explanation{}
	e.impossible = sync.OnceValues(func() (string, bool) { return r.composeImpossible(i) })
	e.why = sync.OnceValue(func() string { return r.composeWhy(i, e) })
	e.shortage = sync.OnceValues(func() (musterv1.JobSummary_Shortage, string) { return r.findShortage(i, e) })
	e.awaitsMaintenance = sync.OnceValue(func() bool { return r.findMaintenance(i, e) })
	return e
}
