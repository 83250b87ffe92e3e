package fsm

import (
	"cmp"
	"path"
	"slices"
	"sort"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

const (
	// listSections counts the parts of a listing: living jobs, living worlds, and all that have ended.
	listSections = 3
	// summaryCost is the cost of one summary, in the units of pageCost.
	summaryCost = 50
	// maxListSteps bounds the work for one page, however few jobs match.
	maxListSteps = 100
	// maxWhy is the room that a page leaves for each reason from the scheduler.
	maxWhy = 256
)

// JobList collects one page of ListJobs in short steps, between which Apply can run.
type JobList struct {
	// Queued has the summaries of waiting jobs, by the generation of the world that is in the queue.
	Queued map[uint64]*musterv1.JobSummary

	q        *musterv1.ListJobsRequest
	patterns []string
	nowMs    int64
	jobs     []*musterv1.JobSummary
	index    map[uint64]int // in jobs, by generation

	// The next step begins in this section: at a name, at a generation, or before an end.
	section uint64
	name    string
	number  uint64

	steps, cost, bytes int
}

// NewJobList begins the page that a request asks for, at a wall clock.
func NewJobList(q *musterv1.ListJobsRequest, nowMs int64) (*JobList, *musterv1.Refusal) {
	l := &JobList{Queued: map[uint64]*musterv1.JobSummary{}, q: q, nowMs: nowMs, index: map[uint64]int{}}
	for _, given := range q.GetPatterns() {
		pattern := strings.ReplaceAll(given, "[!", "[^")
		if _, err := path.Match(pattern, ""); err != nil {
			return nil, refuseField(musterv1.Reason_REASON_INVALID, "patterns",
				"the pattern %.80q is malformed: use *, ? and [...] as in a shell", given).GetRefusal()
		}
		l.patterns = append(l.patterns, pattern)
	}
	if q.GetPageToken() != "" {
		from, err := parseCursor(q.PageToken)
		if err != nil {
			return nil, refuseField(musterv1.Reason_REASON_INVALID, "page_token", "%v", err).GetRefusal()
		}
		l.section, l.name, l.number = from.section, from.world, from.generation
	}
	return l, nil
}

// ListJobs adds some jobs that the caller may read to a page. Call it again while it returns true.
func (s *State) ListJobs(r Rights, l *JobList) (more bool) {
	l.steps, l.cost = l.steps+1, 0
	for sections := []func(Rights, *JobList) bool{s.listLivingJobs, s.listLivingWorlds, s.listEnded}; l.section < listSections; {
		if !sections[l.section](r, l) {
			return l.bytes < pageBytes && l.steps < maxListSteps
		}
		l.section, l.name, l.number = l.section+1, "", 0
	}
	return false
}

// Answer returns the page. It needs no lock.
func (l *JobList) Answer() *musterv1.ListJobsResponse {
	page := &musterv1.ListJobsResponse{NowUnixMs: l.nowMs}
	page.Jobs = slices.DeleteFunc(l.jobs, func(v *musterv1.JobSummary) bool { return v == nil })
	if l.section < listSections {
		page.NextPageToken = cursor{section: l.section, world: l.name, generation: l.number}.String()
	}
	return page
}

func (l *JobList) isSpent() bool { return l.cost >= pageCost || l.bytes >= pageBytes }

// wants checks all conditions but the labels. A pass owns nothing, and sees only its own job.
func (l *JobList) wants(r Rights, h jobHead) bool {
	q := l.q
	l.cost += labelCost
	return (!q.Mine || h.owner == r.owner() || r.is(musterv1.Caller_KIND_PASS)) && (q.Owner == "" || q.Owner == h.owner) &&
		(q.Team == "" || q.Team == h.team) && (len(q.Statuses) == 0 || slices.Contains(q.Statuses, h.status)) &&
		(h.ended == 0 || l.nowMs-h.endedMs <= q.EndedWithinNs/millisecond) && l.matches(h.name)
}

func (l *JobList) matches(name string) bool {
	return len(l.patterns) == 0 || slices.ContainsFunc(l.patterns, func(pattern string) bool {
		l.cost += 1 + len(pattern)*len(name)/16
		ok, _ := path.Match(pattern, name)
		return ok
	})
}

// add adds a job if it has the labels. queued is the generation of its world in the queue, or 0.
func (l *JobList) add(v *musterv1.JobSummary, queued uint64) {
	if l.cost += summaryCost + int(min(v.Ranks, maxHostBytes)); !hasLabels(v.Labels, l.q.Labels) {
		return
	}
	if i, ok := l.index[v.Generation]; ok { // it has ended between two steps
		l.jobs[i] = nil
	}
	l.index[v.Generation], l.jobs, l.bytes = len(l.jobs), append(l.jobs, v), l.bytes+proto.Size(v)
	if queued != 0 {
		l.Queued[queued], l.bytes = v, l.bytes+maxWhy
	}
}

func (s *State) listJob(r Rights, l *JobList, j *job) {
	if l.wants(r, j.head()) && r.seesJob(j.rec.Team, j.rec.Generation) {
		v := s.summarizeJob(j)
		l.add(v, s.QueuedWorld(v))
		l.cost += worldCost * len(j.worlds())
	}
}

func (s *State) listWorld(r Rights, l *JobList, rec *musterv1.WorldRecord) {
	if l.wants(r, headOfWorld(rec)) && isSubmitted(rec) && s.sees(r, rec) {
		v := s.summarizeWorld(rec)
		l.add(v, s.QueuedWorld(v))
	}
}

// listLivingJobs stops only at a job that the caller sees, since the token of a page names it.
func (s *State) listLivingJobs(r Rights, l *JobList) (done bool) {
	done = true
	s.jobs.byName.Ascend(l.name, func(name string, j *job) bool {
		switch {
		case j.hasEnded() || !r.seesJob(j.rec.Team, j.rec.Generation):
		case l.isSpent():
			l.name, done = name, false
		default:
			s.listJob(r, l, j)
		}
		return done
	})
	return done
}

func (s *State) listLivingWorlds(r Rights, l *JobList) (done bool) {
	done = true
	s.generations.Ascend(l.number, func(generation uint64) bool {
		if l.number, done = generation, !l.isSpent(); done {
			s.listWorld(r, l, s.byGeneration[generation].rec)
		}
		return done
	})
	return done
}

// listEnded merges the ended worlds, the ended jobs and the history, the latest end first.
func (s *State) listEnded(r Rights, l *JobList) (done bool) {
	if l.q.EndedWithinNs == 0 {
		return true
	}
	l.number = cmp.Or(l.number, s.core.Number+1)
	w := sort.Search(len(s.ended), func(i int) bool { return s.ended[i].Ended >= l.number }) - 1
	j := sort.Search(len(s.jobs.ended), func(i int) bool { return s.jobs.ended[i].rec.Ended >= l.number }) - 1
	listRetained := func(after uint64) (done bool) {
		for !l.isSpent() {
			switch {
			case w >= 0 && s.ended[w].Ended > after && (j < 0 || s.ended[w].Ended > s.jobs.ended[j].rec.Ended):
				s.listWorld(r, l, s.ended[w])
				l.number, w = s.ended[w].Ended, w-1
			case j >= 0 && s.jobs.ended[j].rec.Ended > after:
				s.listJob(r, l, s.jobs.ended[j])
				l.number, j = s.jobs.ended[j].rec.Ended, j-1
			default:
				return true
			}
		}
		return false
	}
	owner := l.q.Owner
	if l.q.Mine {
		owner = r.owner()
	}
	for p := range s.history.endedBy(l.number-1, owner) {
		if s.core.ClockNs-p.endedNs > l.q.EndedWithinNs { // cluster time is never faster than wall time
			break
		}
		if !listRetained(p.ended) {
			return false
		}
		if l.number = p.ended; l.wants(r, p.jobHead) && s.seesPast(r, p) {
			l.add(p.summary(), 0)
		}
	}
	return listRetained(0)
}

// QueuedWorld returns the generation of the world for whose hosts a job waits, or 0.
func (s *State) QueuedWorld(v *musterv1.JobSummary) uint64 {
	switch w := s.byGeneration[v.GetGeneration()]; {
	case w != nil && len(w.vacant) > 0 && w.rec.PausedUntilNs == 0 && w.rec.Stop == 0:
		return v.Generation
	case v.GetParts().GetWaiting() > 0 && (v.Parts.Running == 0 || v.Status == musterv1.Status_STATUS_PENDING):
		return s.FirstQueued(v.Job, v.Generation)
	}
	return 0
}
