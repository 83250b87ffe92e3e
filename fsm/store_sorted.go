package fsm

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"muster/fsm/id"
)

// Only this file may range over a map, since the order of a map differs from one replica to the
// next. TestPurity in cmd/testing/lint enforces that.
//
// Code whose result depends on the order uses a function named sorted…. Code that only counts, sums
// or tests the entries, or sorts them itself, uses one named unsorted…, which saves the sorting.

// sorted yields the entries of a map in ascending order of their keys.
func sorted[K cmp.Ordered, V any](m map[K]V) iter.Seq2[K, V] { return sortedBy(m, cmp.Compare[K]) }

// sortedMembers yields the entries of a map in order of (world, role, rank).
func sortedMembers[V any](m map[id.Seat]V) iter.Seq2[id.Seat, V] {
	return sortedBy(m, id.Seat.Compare)
}

// sortedBy yields the entries of a map in the order of compare. It collects the keys at the call,
// and reads each value when the walk reaches its key.
func sortedBy[K comparable, V any](m map[K]V, compare func(a, b K) int) iter.Seq2[K, V] {
	keys := slices.SortedFunc(maps.Keys(m), compare)
	return func(yield func(K, V) bool) {
		for _, k := range keys {
			if !yield(k, m[k]) {
				return
			}
		}
	}
}

// unsorted appends the values of a map to list. The caller must sort them, or must not depend on
// their order.
func unsorted[K comparable, V any](list []V, m map[K]V) []V {
	return slices.AppendSeq(slices.Grow(list, len(m)), maps.Values(m))
}

// unsortedKeys returns the keys of a map. The caller must not depend on their order.
func unsortedKeys[K comparable, V any](m map[K]V) []K { return slices.Collect(maps.Keys(m)) }
