package fsm

import (
	"cmp"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// A job with JobSpec.after_namesakes starts nothing while an earlier namesake lives. Namesakes are
// the jobs, and the worlds without a job, that have the same team, owner and title.
//
// When its dependencies are satisfied, the job searches for the latest of those, and waits for its
// end. Then it searches again, since that one may have been canceled while an earlier one runs. So
// an end in a chain wakes only the next job, and other jobs cause no search.
//
// A job waits only for earlier arrivals, so no jobs wait for each other. A job arrives with its
// generation. An ended array with after_namesakes arrives anew when it is retried.
//
// Without the label .title, the title is the name less a final "-" and number. For example, run-3
// waits for run-2, and then for run-1 if that still lives, however they end. Once it has started it
// never waits again, even if run-1 is an array and is retried.
//
// See jobs_namesakes.txt in testdata.

// titleLabel is the label that gives a job a title, which other jobs may have too.
const titleLabel = ".title"

// namesakeKey is equal for namesakes.
type namesakeKey struct {
	owner ownerKey
	title string
}

// titleOf returns the value of titleLabel, or else a name without a final "-" and number.
func titleOf(name string, labels []*musterv1.Label) string {
	for _, l := range labels {
		if l.GetKey() == titleLabel {
			return l.Value
		}
	}
	stem, endsWithDash := strings.CutSuffix(strings.TrimRight(name, "0123456789"), "-")
	if endsWithDash && !strings.HasSuffix(name, "-") {
		return stem
	}
	return name
}

// namesakeKey returns the key of j. As in a listing, the labels of its first role stand for all.
func (j *job) namesakeKey() namesakeKey {
	return namesakeKey{ownerKey{j.rec.Team, j.rec.Owner}, titleOf(j.name(), j.rec.Spec.Roles[0].Labels)}
}

// arrival orders j among its namesakes.
func (j *job) arrival() uint64 { return cmp.Or(j.rec.Arrival, j.rec.Generation) }

// awaitNamesakes lets j wait for an earlier namesake. If there is none, that wait is over for good.
func (s *State) awaitNamesakes(j *job) {
	name, generation := s.latestNamesakeBefore(j)
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		rec.AwaitsNamesakes = generation != 0
		rec.AwaitedNamesake = generation
	})
	if generation != 0 {
		reason := "waits for the end of " + name + ", an earlier job of the same name"
		s.setJobPending(j, reason)
	}
}

// latestNamesakeBefore returns the living namesake that has arrived last before j. The generation
// is 0 if there is none. It visits all jobs and all living worlds.
func (s *State) latestNamesakeBefore(j *job) (name string, generation uint64) {
	key := j.namesakeKey()
	latest := uint64(0) // the arrival of the result
	isCloser := func(arrival uint64) bool { return latest < arrival && arrival < j.arrival() }
	s.jobs.byName.Scan(func(_ string, other *job) bool {
		if !other.hasEnded() && isCloser(other.arrival()) && other.namesakeKey() == key {
			name, generation, latest = other.name(), other.rec.Generation, other.arrival()
		}
		return true
	})
	s.generations.Descend(j.arrival(), func(arrival uint64) bool {
		rec := s.byGeneration[arrival].rec
		isCandidate := isSubmitted(rec) && isCloser(arrival)
		if isCandidate && key == (namesakeKey{ownerOf(rec), titleOf(rec.World, rec.Labels)}) {
			name, generation, latest = rec.World, arrival, arrival
		}
		return arrival > latest
	})
	return name, generation
}

// wakeNamesakes lets the jobs search again that have waited for a namesake which has just ended.
func (s *State) wakeNamesakes(generation uint64) {
	waiting := s.jobs.behindNamesake[generation]
	if waiting == nil {
		return
	}
	for _, j := range sorted(waiting) {
		s.touchJob(j)
	}
}

// arriveAnew puts an ended array with after_namesakes behind all its namesakes. The caller stores
// rec.
func (s *State) arriveAnew(rec *musterv1.JobRecord) {
	if rec.Spec.AfterNamesakes {
		s.core.Generation++ // Arrivals are compared with generations, so they come from the same counter.
		rec.Arrival = s.core.Generation
		rec.AwaitsNamesakes = true
	}
}

// awaitsLostNamesake reports whether j waits for a namesake whose end will never be reported. Only
// the check of a state uses this. isLiving has the generations of the living jobs.
func (s *State) awaitsLostNamesake(j *job, isLiving map[uint64]bool) bool {
	if !j.rec.AwaitsNamesakes || len(j.rec.Awaited) > 0 {
		return false
	}
	return !isLiving[j.rec.AwaitedNamesake] && s.byGeneration[j.rec.AwaitedNamesake] == nil
}
