package admit

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// horizon is the time in which usage fades to 1/e. A branch that always holds one seat approaches a
// usage of one horizon. So no caller can save up time, and a flood is forgiven within two seconds.
const horizon = 500 * time.Millisecond

// branch is the root, a team, a caller or a method. Its numbers include all branches below it.
type branch struct {
	name     string
	parent   *branch
	children map[string]*branch
	queued   []*branch // the children with waiting calls
	flow     *flow     // only of a method

	used           time.Duration // as of usedAt
	usedAt         time.Time
	waiting, bytes int // calls, and their memory
}

// child returns a child, which it creates if necessary.
func (b *branch) child(name string) *branch {
	if b.children == nil {
		b.children = map[string]*branch{}
	}
	if b.children[name] == nil {
		b.children[name] = &branch{name: name, parent: b}
	}
	return b.children[name]
}

// remove removes a leaf, and the branches that have no other one.
func (b *branch) remove() {
	for ; b.parent != nil && len(b.children) == 0; b = b.parent {
		delete(b.parent.children, b.name)
	}
}

// usage returns the processor time that the branch has used recently.
func (b *branch) usage(now time.Time) time.Duration {
	if age := now.Sub(b.usedAt); age > 0 {
		b.used = time.Duration(float64(b.used) * math.Exp(-float64(age)/float64(horizon)))
		b.usedAt = now
	}
	return b.used
}

func (b *branch) charge(took time.Duration, now time.Time) {
	for ; b.parent != nil; b = b.parent {
		b.used = b.usage(now) + took
	}
}

// addWaiting counts calls that begin to wait, or with negative numbers those that have waited.
func (b *branch) addWaiting(calls, bytes int) {
	for ; b != nil; b = b.parent {
		wasEmpty := b.waiting == 0
		b.waiting += calls
		b.bytes += bytes
		switch {
		case b.parent == nil:
		case wasEmpty:
			b.parent.queued = append(b.parent.queued, b)
		case b.waiting == 0:
			b.parent.queued = slices.DeleteFunc(b.parent.queued, func(other *branch) bool { return other == b })
		}
	}
}

// pick returns the candidate of the child with the least usage that has one, or nil.
func (b *branch) pick(now time.Time, candidate func(*flow) *Call) (best *Call) {
	if b.flow != nil {
		return candidate(b.flow)
	}
	var least time.Duration
	for _, child := range b.queued {
		used := child.usage(now)
		if best != nil && used >= least {
			continue
		}
		if c := child.pick(now, candidate); c != nil {
			best, least = c, used
		}
	}
	return best
}

// largest follows the branches whose waiting calls use the most memory. Some call must wait.
func (b *branch) largest() *flow {
	for b.flow == nil {
		b = slices.MaxFunc(b.queued, func(x, y *branch) int { return cmp.Compare(x.bytes, y.bytes) })
	}
	return b.flow
}
