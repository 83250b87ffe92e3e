package fsm

import (
	"iter"
	"slices"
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
