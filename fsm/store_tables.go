package fsm

import (
	"fmt"
	"iter"
	"slices"

	"github.com/tidwall/btree"

	musterv1 "muster/proto/muster/v1"
)

// A cluster can have a million members, and every join and report touches the containers in this
// file. They contain no rules. Each member has a Slot, which is its index in all columns.
//
//	column      one value for each slot, such as the member's record or its last report
//	rankTable   the slot of each rank of one world
//	interner    one copy of each string that many members share
//
// A snapshot must not delay Apply, so it does not copy the members. It freezes the columns and the
// rank tables instead. A frozen copy shares its memory with the original and never changes: the
// original copies a shared part before it overwrites anything there.
//
// Most commands are heartbeats of adjacent ranks. Applying one needs neither a hash table nor the
// members' records: rankTable.dense has the slots, and State.alive has the incarnations that are
// Alive. Only storeMember and dropMember write those two, so they always agree with the records.
//
// The tests are in store_tables_column_test.go and store_tables_ranks_test.go.

// Columns.

// pageSize is the number of values in a page. After a snapshot, the first write to a page copies
// the page, so pages must be small. But a snapshot copies the list of pages, so a million members
// must not need more than about two thousand.
const pageSize = 512

// pages is the read-only part of a column, and the type of a frozen one.
type pages[T any] struct {
	list [][]T // each page has pageSize values
	n    int   // the number of slots
}

func (p *pages[T]) len() int { return p.n }

func (p *pages[T]) at(slot Slot) T { return p.list[slot/pageSize][slot%pageSize] }

// all yields every slot with its value. The caller may set the current value during the walk.
func (p *pages[T]) all() iter.Seq2[Slot, T] {
	return func(yield func(Slot, T) bool) {
		for slot := range Slot(p.n) {
			if !yield(slot, p.at(slot)) {
				return
			}
		}
	}
}

// column has one value per slot and can be frozen cheaply. One goroutine at a time may write or
// freeze. Others may read during a freeze.
//
// Each freeze begins a new epoch. A page from an earlier epoch may be shared, so set copies it.
type column[T any] struct {
	pages[T]
	pageEpochs []uint64 // for each page, the epoch in which it was made
	epoch      uint64   // the present epoch
}

func (c *column[T]) set(slot Slot, value T) {
	page := slot / pageSize
	if c.pageEpochs[page] != c.epoch {
		c.list[page], c.pageEpochs[page] = slices.Clone(c.list[page]), c.epoch
	}
	c.list[page][slot%pageSize] = value
}

// add appends a value and returns its slot.
func (c *column[T]) add(value T) Slot {
	slot := Slot(c.n)
	c.n++
	if int(slot/pageSize) == len(c.list) {
		c.list = append(c.list, make([]T, pageSize))
		c.pageEpochs = append(c.pageEpochs, c.epoch)
	}
	c.set(slot, value)
	return slot
}

// setAll sets every value. It takes time per page and not per value, since all pages share one
// array until they are written.
func (c *column[T]) setAll(value T) {
	page := slices.Repeat([]T{value}, pageSize)
	c.epoch++ // so that the next write to each page copies it
	for i := range c.list {
		c.list[i] = page
	}
}

// freeze returns a copy that does not change.
func (c *column[T]) freeze() pages[T] {
	c.epoch++
	return pages[T]{list: slices.Clone(c.list), n: c.n}
}

// Shared strings.

// maxInterned bounds the strings in an interner. A full interner starts empty again, which costs
// memory but changes no result.
const maxInterned = 1 << 16

// interner keeps one copy of strings that many members share, such as the names of machines.
// Without it, the state would keep the copy that each join and each record of a file brings.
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

// pointerToBytes is pointer for a slice of bytes. It copies the bytes only if they are new.
func (i *interner) pointerToBytes(text []byte) *string {
	if shared, ok := i.known[string(text)]; ok {
		return shared
	}
	return i.pointer(string(text))
}

// internedString returns the string for which interner.pointer has returned p.
func internedString(p *string) string {
	if p == nil {
		return ""
	}
	return *p
}

// internLabels replaces keys and values by their shared copies. It changes the labels in place, so
// no other code may have read them yet.
func (i *interner) internLabels(labels []*musterv1.Label) {
	for _, l := range labels {
		l.Key, l.Value = internedString(i.pointer(l.Key)), internedString(i.pointer(l.Value))
	}
}

// Ranks.

// rankTable maps the ranks of one world, or the numbers of hosts, to slots, in order of rank. The
// ranks below len(dense) are in a slice, which is fast. All others are in a tree, so that a few
// high ranks need little memory. As the world fills, ranks move from the tree to the slice.
type rankTable struct {
	dense      []Slot                  // by rank: the slot plus one, or 0 if the rank is vacant
	denseCount int                     // how many ranks in dense are not vacant
	sparse     btree.Map[uint32, Slot] // ranks from len(dense) on
	shared     bool                    // a frozen copy has the array of dense: append, but do not overwrite
}

const (
	// rankTable.dense grows to at most denseMin + denseShare*members entries. So its memory is in
	// proportion to the members, whatever their ranks are.
	denseShare = 4
	denseMin   = 64
	// maxMovedToDense bounds the ranks that move from sparse to dense when one member joins.
	maxMovedToDense = 1024
)

func (r *rankTable) len() int { return r.denseCount + r.sparse.Len() }

// at returns the slot of a rank. If the rank is vacant, ok is false and the slot means nothing.
func (r *rankTable) at(rank uint32) (slot Slot, ok bool) {
	if uint64(rank) < uint64(len(r.dense)) {
		entry := r.dense[rank]
		return entry - 1, entry != 0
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

// set adds a rank, or replaces its slot.
func (r *rankTable) set(rank uint32, slot Slot) {
	joinsInOrder := int(rank) == len(r.dense) && r.sparse.Len() == 0 // the common case
	if joinsInOrder && int(rank) < denseShare*(r.len()+1)+denseMin {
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
	// A replacement moves no ranks, since it can happen during a walk.
	if !present && r.sparse.Len() > 0 {
		r.extendDense(rank)
	}
}

// setDense overwrites an entry of dense. It first copies the array if a frozen copy shares it.
func (r *rankTable) setDense(rank uint32, entry Slot) {
	if r.dense[rank] == entry {
		return
	}
	if r.shared {
		r.dense, r.shared = slices.Clone(r.dense), false
	}
	r.dense[rank] = entry
}

// extendDense moves ranks from sparse to dense: those up to a rank that has just joined, and those
// that follow without a gap. It moves at most maxMovedToDense ranks, and later joins move the rest.
func (r *rankTable) extendDense(rank uint32) {
	limit := denseShare*r.len() + denseMin
	if int(rank) >= limit {
		return
	}
	for range maxMovedToDense {
		next, _, ok := r.sparse.Min()
		if !ok || int(next) >= limit {
			return
		}
		gap := int(next) - len(r.dense)
		if next > rank && gap > 0 {
			return
		}
		_, slot, _ := r.sparse.PopMin()
		r.dense = append(r.dense, make([]Slot, gap)...)
		r.dense = append(r.dense, slot+1)
		r.denseCount++
	}
}

// drop makes a rank vacant. The dense part never shrinks.
func (r *rankTable) drop(rank uint32) {
	switch {
	case int(rank) >= len(r.dense):
		r.sparse.Delete(rank)
	case r.dense[rank] != 0:
		r.setDense(rank, 0)
		r.denseCount--
	}
}

// freeze returns a copy that does not change, in constant time. Others may read r meanwhile.
func (r *rankTable) freeze() rankTable {
	r.shared = true
	return rankTable{dense: r.dense, denseCount: r.denseCount, sparse: *r.sparse.Copy()}
}

// next returns the member with the lowest rank from first on.
func (r *rankTable) next(first uint32) (rank uint32, slot Slot, ok bool) {
	for at := uint64(first); at < uint64(len(r.dense)); at++ {
		if entry := r.dense[at]; entry != 0 {
			return uint32(at), entry - 1, true
		}
	}
	r.sparse.Ascend(first, func(key uint32, value Slot) bool {
		rank, slot, ok = key, value, true
		return false
	})
	return rank, slot, ok
}

// from yields the members from a rank on, in order of rank. During the walk the caller may replace
// any member, and drop the current one.
func (r *rankTable) from(first uint32) iter.Seq2[uint32, Slot] {
	return func(yield func(uint32, Slot) bool) {
		rank := first
		for ; int(rank) < len(r.dense); rank++ {
			if entry := r.dense[rank]; entry != 0 && !yield(rank, entry-1) {
				return
			}
		}
		for { // each step searches the tree again, since the caller may have changed it
			next, slot, ok := r.next(rank)
			if !ok || !yield(next, slot) {
				return
			}
			rank = next + 1
		}
	}
}

// countAliveFrom counts the adjacent ranks from first on that are in dense and Alive, up to limit.
// The argument alive is State.alive.
func (r *rankTable) countAliveFrom(alive []uint64, first uint32, limit int) int {
	entries := r.dense[min(int(first), len(r.dense)):]
	entries = entries[:min(len(entries), limit)]
	for i, entry := range entries {
		if entry == 0 || alive[entry-1] == 0 {
			return i
		}
	}
	return len(entries)
}

// check returns an error if a count is wrong or a rank is in the wrong part.
func (r *rankTable) check() error {
	n := 0
	for _, entry := range r.dense {
		if entry != 0 {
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

// isUnused reports whether w has no members, and no host is reserved for it.
func (w *world) isUnused() bool { return w.members.len() == 0 && w.reserved.Len() == 0 }

// aliveIncarnation returns the entry of State.alive for a member: its incarnation if it is Alive,
// and otherwise 0.
func aliveIncarnation(rec *record) uint64 {
	if rec.health != musterv1.Health_HEALTH_ALIVE {
		return 0
	}
	return rec.incarnation
}
