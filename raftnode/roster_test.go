package raftnode

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// conditions are all in which a survey can find a follower.
var conditions = []seat{
	{}, {failed: true}, // dead
	{live: true}, {live: true, failed: true}, // parked or far behind
	{live: true, works: true}, {live: true, works: true, stable: true},
}

// forAllRosters calls f with each combination of a leader and up to six followers, in a seeded
// order. The leader has a majority. A change that is interrupted leaves one of these, too.
func forAllRosters(f func(roster)) {
	random := rand.New(rand.NewPCG(1, 2))
	var extend func(r roster, from int)
	extend = func(r roster, from int) {
		if bears(r) >= 0 {
			shuffled := slices.Clone(r)
			random.Shuffle(len(r), func(i, j int) { shuffled[i], shuffled[j] = shuffled[j], shuffled[i] })
			f(shuffled)
		}
		for kind := from; kind < 2*len(conditions) && len(r) < 7; kind++ {
			s := conditions[kind/2]
			s.id, s.voter = fmt.Sprintf("n%d-00000000", len(r)), kind%2 == 0
			extend(append(slices.Clone(r), s), kind)
		}
	}
	extend(roster{{id: "n0-00000000", voter: true, leads: true, live: true, works: true}}, 0)
}

// hasMajorityWithout counts the votes that are left if some servers fail.
func hasMajorityWithout(r roster, failed ...string) bool {
	votes, voters := 0, 0
	for _, s := range r {
		if s.voter {
			voters++
		}
		if s.voter && s.live && !slices.Contains(failed, s.id) {
			votes++
		}
	}
	return 2*votes > voters
}

// bears lets live voters fail until the majority is lost, and returns how many did not cost it.
func bears(r roster) int {
	var failed []string
	for _, s := range r {
		if s.voter && s.live && hasMajorityWithout(r, failed...) {
			failed = append(failed, s.id)
		}
	}
	return len(failed) - 1
}

func isWeaker(before, after roster) bool {
	return bears(after) < bears(before) || slices.ContainsFunc(after, func(s seat) bool {
		return hasMajorityWithout(before, s.id) && !hasMajorityWithout(after, s.id)
	})
}

// follow takes the steps of a plan. Only two kinds may weaken: the first promotion beside a single
// voter, and the removal that an operator has asked for.
func follow(t *testing.T, r roster, steps []step, asked string) roster {
	for _, s := range steps {
		next, subject := r.after(s), r.seat(s.id)
		unavoidable := len(r.voters()) == 1 && s.verb == promote || s == step{remove, asked}
		switch {
		case isWeaker(r, next) && !unavoidable, bears(next) < 0:
			t.Fatalf("%v of %v weakens %+v", s, steps, r)
		case s.verb == promote && (subject.voter || !subject.works), s.verb == demote && (subject.leads || !subject.voter):
			t.Fatalf("%v of %v makes no sense for %+v", s, steps, r)
		}
		r = next
	}
	return r
}

func TestRoster_NoAutomaticStepWeakens(t *testing.T) {
	changed := 0
	forAllRosters(func(r roster) {
		start := r
		for plans := 0; len(r.planVotes()) > 0; plans++ {
			require.Less(t, plans, len(r), "the changes of %+v do not end", start)
			r = follow(t, r, r.planVotes(), "")
			changed++
		}
		// Once the health of all servers has settled, nothing is left to improve.
		if slices.ContainsFunc(r, func(s seat) bool { return !s.leads && !s.stable && !s.failed }) {
			return
		}
		spares, _ := r.spares()
		failed := r.where(func(s seat) bool { return s.voter && s.failed })
		if len(spares) > 1 || len(spares) == 1 && (len(failed) > 0 || !r.isOdd()) || !r.isOdd() && len(r.voters()) > 2 {
			t.Fatalf("%+v ends as %+v", start, r)
		}
	})
	require.Greater(t, changed, 1000)
}

func TestRoster_NoCleanupWeakens(t *testing.T) {
	forAllRosters(func(r roster) {
		for _, s := range r {
			steps, err := r.planCleanup(s.id)
			if s.live {
				require.Error(t, err)
			} else if err == nil {
				require.Zero(t, follow(t, r, steps, "").seat(s.id))
			} else {
				require.ErrorContains(t, err, "would lose its majority")
			}
		}
	})
}

// With a spare, a removal leaves the cluster as tolerant as it was, if its voters were odd.
func TestRoster_OnlyTheRemovalItselfWeakens(t *testing.T) {
	forAllRosters(func(r roster) {
		spares, _ := r.spares()
		successors := []string{""}
		if len(spares) > 0 {
			successors = append(successors, spares[len(spares)-1].id)
		}
		for _, s := range r {
			for _, successor := range successors {
				steps, err := r.planRemoval(s.id, successor)
				if err != nil || s.id == successor {
					continue
				}
				end := follow(t, r, steps, s.id)
				replaced := len(spares) > 0 && r.isOdd()
				if end.seat(s.id).id != "" || successor != "" && !end.seat(successor).voter || replaced && bears(end) < bears(r) {
					t.Fatalf("%v turns %+v into %+v", steps, r, end)
				}
			}
		}
	})
}

func TestRoster_NoRejoinWeakens(t *testing.T) {
	forAllRosters(func(r roster) {
		for _, s := range r {
			steps, err := r.planPromotion(s.id, "")
			require.Equal(t, s.works, err == nil)
			require.Equal(t, s.works || s.voter, follow(t, r, steps, "").seat(s.id).voter)
		}
	})
}

// A server that has only just failed or joined keeps its place among odd voters.
func TestRoster_WaitsForStableHealth(t *testing.T) {
	forAllRosters(func(r roster) {
		for _, s := range r.planVotes() {
			if subject := r.seat(s.id); r.isOdd() && !subject.stable && !subject.failed {
				t.Fatalf("%v is too early for %+v", s, r)
			}
		}
	})
}
