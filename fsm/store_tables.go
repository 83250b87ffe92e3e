package fsm

import (
	"fmt"
	"iter"
	"slices"

	"github.com/tidwall/btree"

	musterv1 "muster/proto/muster/v1"
)

// pageSize is the number of values in a page. After a snapshot, the first write to a page copies
// it, so pages are small. A snapshot copies the list of pages, so a million members must not have
// more than about two thousand.
const pageSize = 512

// pages is a read-only column: one value per slot.
type pages[T any] struct {
	list [][]T // of pageSize each
	n    int
}

func (p *pages[T]) len() int { return p.n }

func (p *pages[T]) at(slot Slot) T { return p.list[slot/pageSize][slot%pageSize] }

// all yields every slot with its value. The current value may be set during the walk.
func (p *pages[T]) all() iter.Seq2[Slot, T] {
	return func(yield func(Slot, T) bool) {
		for slot := range Slot(p.n) {
			if !yield(slot, p.at(slot)) {
				return
			}
		}
	}
}

// column has one value per slot and can be frozen cheaply. A frozen copy shares its pages; the
// first later write to a page copies it. One goroutine may write or freeze at a time; others may
// read while it freezes.
type column[T any] struct {
	pages[T]
	made   []uint64 // per page: the value of frozen when the page was made
	frozen uint64   // how often the column was frozen
}

func (c *column[T]) set(slot Slot, value T) {
	page := slot / pageSize
	if c.made[page] != c.frozen {
		c.list[page], c.made[page] = slices.Clone(c.list[page]), c.frozen
	}
	c.list[page][slot%pageSize] = value
}

// add appends a value and returns its slot.
func (c *column[T]) add(value T) Slot {
	slot := Slot(c.n)
	if c.n++; int(slot/pageSize) == len(c.list) {
		c.list, c.made = append(c.list, make([]T, pageSize)), append(c.made, c.frozen)
	}
	c.set(slot, value)
	return slot
}

// fill sets every value. It takes time per page, not per value, since all pages are one until they
// are written.
func (c *column[T]) fill(value T) {
	page := slices.Repeat([]T{value}, pageSize)
	c.frozen++ // the next write to a page copies it
	for i := range c.list {
		c.list[i] = page
	}
}

// freeze returns a copy that does not change.
func (c *column[T]) freeze() pages[T] {
	c.frozen++
	return pages[T]{list: slices.Clone(c.list), n: c.n}
}

// maxInterned limits the size of an interner. When it is full, it starts empty again, which costs
// memory but changes no result.
const maxInterned = 1 << 16

// interner keeps one copy of strings that many members share, such as the names of machines. Each
// join and each record of a file brings a copy of its own.
type interner struct {
	known map[string]*string
}

// pointer returns a pointer to the shared copy of s; nil if s is empty.
func (i *interner) pointer(s string) *string {
	if s == "" {
		return nil
	}
	if shared, ok := i.known[s]; ok {
		return shared
	}
	if i.known == nil || len(i.known) >= maxInterned {
		i.known = make(map[string]*string)
	}
	kept := s // taking the address of s would allocate on each call
	i.known[s] = &kept
	return &kept
}

// pointerTo does what pointer does for bytes, which it copies only if they are new.
func (i *interner) pointerTo(text []byte) *string {
	if shared, ok := i.known[string(text)]; ok {
		return shared
	}
	return i.pointer(string(text))
}

// pointedAt returns the string that was passed to pointer.
func pointedAt(p *string) string {
	if p == nil {
		return ""
	}
	return *p
}

// labels interns keys and values in place. Nothing else may have read the labels yet.
func (i *interner) labels(labels []*musterv1.Label) {
	for _, l := range labels {
		l.Key, l.Value = pointedAt(i.pointer(l.Key)), pointedAt(i.pointer(l.Value))
	}
}

// Most commands are heartbeats of adjacent ranks. Applying one needs neither a hash table nor the
// members' records: rankTable.dense has the slots, and State.alive has the incarnations that are
// Alive. storeMember and dropMember alone write both.

// rankTable maps the ranks of one world, or the numbers of hosts, to slots, in order of rank. Low
// ranks are in a slice, all others in a tree.
type rankTable struct {
	dense      []Slot                  // by rank: the slot plus one, or 0 if the rank is vacant
	denseCount int                     // ranks in dense that are not vacant
	sparse     btree.Map[uint32, Slot] // ranks from len(dense) on
	shared     bool                    // a frozen copy has the array of dense, so it may only be appended to
}

const (
	// dense has at most denseMin + denseShare*members entries, so its memory is in proportion to the
	// members, whatever their ranks are.
	denseShare = 4
	denseMin   = 64
	// maxMoved limits how many ranks move from sparse to dense when one member joins.
	maxMoved = 1024
)

func (r *rankTable) len() int { return r.denseCount + r.sparse.Len() }

func (r *rankTable) at(rank uint32) (slot Slot, ok bool) {
	if uint64(rank) < uint64(len(r.dense)) {
		filled := r.dense[rank]
		return filled - 1, filled != 0
	}
	if r.sparse.Len() == 0 {
		return 0, false
	}
	return r.sparse.Get(rank)
}

func (r *rankTable) has(rank uint32) bool {
	_, ok := r.at(rank)
	return ok
}

func (r *rankTable) set(rank uint32, slot Slot) {
	if int(rank) == len(r.dense) && r.sparse.Len() == 0 && int(rank) < denseShare*(r.len()+1)+denseMin { // the common case: ranks join in order
		r.dense = append(r.dense, slot+1)
		r.denseCount++
		return
	}
	present := r.has(rank)
	if int(rank) >= len(r.dense) {
		r.sparse.Set(rank, slot)
	} else {
		r.setDense(rank, slot+1)
		if !present {
			r.denseCount++
		}
	}
	if !present && r.sparse.Len() > 0 { // a replacement moves nothing, since it can happen during a walk
		r.extendDense(rank)
	}
}

func (r *rankTable) setDense(rank uint32, filled Slot) {
	if r.dense[rank] == filled {
		return
	}
	if r.shared {
		r.dense, r.shared = slices.Clone(r.dense), false
	}
	r.dense[rank] = filled
}

// freeze returns a copy that does not change, in constant time. Others may read r meanwhile.
func (r *rankTable) freeze() rankTable {
	r.shared = true
	return rankTable{dense: r.dense, denseCount: r.denseCount, sparse: *r.sparse.Copy()}
}

// extendDense moves ranks from sparse to dense: those up to a new rank, and those that follow it
// without a gap. It moves at most maxMoved ranks; later members move the rest.
func (r *rankTable) extendDense(rank uint32) {
	limit := denseShare*r.len() + denseMin
	if int(rank) >= limit {
		return
	}
	for range maxMoved {
		next, _, ok := r.sparse.Min()
		if !ok || int(next) >= limit || next > rank && int(next) > len(r.dense) {
			return
		}
		_, slot, _ := r.sparse.PopMin()
		r.dense = append(append(r.dense, make([]Slot, int(next)-len(r.dense))...), slot+1)
		r.denseCount++
	}
}

func (r *rankTable) drop(rank uint32) {
	switch {
	case int(rank) >= len(r.dense):
		r.sparse.Delete(rank)
	case r.dense[rank] != 0:
		r.setDense(rank, 0)
		r.denseCount--
	}
}

// next returns the first member from a rank on.
func (r *rankTable) next(first uint32) (rank uint32, slot Slot, ok bool) {
	for at := uint64(first); at < uint64(len(r.dense)); at++ {
		if filled := r.dense[at]; filled != 0 {
			return uint32(at), filled - 1, true
		}
	}
	r.sparse.Ascend(first, func(key uint32, value Slot) bool {
		rank, slot, ok = key, value, true
		return false
	})
	return rank, slot, ok
}

// from yields the members from a rank on, in order of rank. During the walk any member may be
// replaced, and the current one dropped.
func (r *rankTable) from(first uint32) iter.Seq2[uint32, Slot] {
	return func(yield func(uint32, Slot) bool) {
		rank := first
		for ; int(rank) < len(r.dense); rank++ {
			if filled := r.dense[rank]; filled != 0 && !yield(rank, filled-1) {
				return
			}
		}
		for rank, slot, ok := r.next(rank); ok && yield(rank, slot); {
			rank, slot, ok = r.next(rank + 1)
		}
	}
}

// aliveRun counts up to limit adjacent ranks from first on that are dense and Alive. alive is
// State.alive.
func (r *rankTable) aliveRun(alive []uint64, first uint32, limit int) int {
	run := r.dense[min(int(first), len(r.dense)):]
	run = run[:min(len(run), limit)]
	for i, filled := range run {
		if filled == 0 || alive[filled-1] == 0 {
			return i
		}
	}
	return len(run)
}

// check returns an error if a count is wrong or a rank is in the wrong part.
func (r *rankTable) check() error {
	n := 0
	for _, filled := range r.dense {
		if filled != 0 {
			n++
		}
	}
	if n != r.denseCount {
		return fmt.Errorf("the dense part has %d ranks, counted %d", n, r.denseCount)
	}
	if rank, _, ok := r.sparse.Min(); ok && int(rank) < len(r.dense) {
		return fmt.Errorf("rank %d is in the sparse part, but ranks below %d are dense", rank, len(r.dense))
	}
	return nil
}

// empty reports whether nobody cares for w: it has no members, and no host is reserved for it.
func (w *world) empty() bool { return w.members.len() == 0 && w.reserved.Len() == 0 }

// aliveIncarnation returns the entry of State.alive for a member.
func aliveIncarnation(rec *record) uint64 {
	if rec.health != musterv1.Health_HEALTH_ALIVE {
		return 0
	}
	return rec.incarnation
}
