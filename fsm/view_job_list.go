package fsm

import (
	"cmp"
	"iter"
	"path"
	"slices"
	"sort"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file lists the summaries of everything that was submitted: arrays, jobs of roles, and worlds
// that are part of neither. A listing has three sections:
//
//	0  the living arrays and jobs of roles  by name
//	1  the living worlds                    by generation
//	2  all that have ended                  the latest end first, including the history
//
// A request with generations has one section instead, which looks those up in their order. If all
// patterns are plain names, each section looks those up, and visits no other living job or record.
//
// A request may also ask for the jobs of other teams, redacted (view_visibility.go). Their living
// arrays and jobs of roles are in section 1, since a token of section 0 would bisect their names.
//
// The history can be large, and a request may select few of its records. Apply waits for readers,
// so a page is collected in short steps:
//
//  1. NewJobList parses the request.
//  2. StepReader.ListJobs runs the steps, each with the lock of the state. A step ends when its
//     work reaches pageCost.
//  3. The leader adds the scheduler's reasons to the summaries in JobList.Queued.
//  4. JobList.Answer returns the page, and the token at which the next page continues.
//
// A page ends with the listing, at pageBytes, or after maxListSteps. So a page can be empty
// although more pages follow.
//
// The state can change between steps. A job that ends meanwhile can be found twice, living and
// ended. One page keeps only the later summary, but two pages can each have one.
//
// The scripts history_totals.txt, history_age.txt and history_rights.txt show listings.

// JobList collects one page of ListJobs in short steps, between which Apply can run.
type JobList struct {
	spareRecords []musterv1.BatchRecord // see newBatchRecord

	// Queued has the summaries of waiting jobs, by the generation of the world that is in the queue.
	Queued map[uint64]*musterv1.JobSummary

	q        *musterv1.ListJobsRequest
	patterns []string // those of the request, in the syntax of path.Match
	names    []string // the same, sorted, if none has a wildcard; else nil
	nowMs    int64    // the wall clock

	showsPool bool     // the present step also lists the jobs of other teams
	otherJobs []uint64 // the generations of their living arrays and jobs of roles; see jobsOfOthers

	jobs        []*musterv1.JobSummary // the page so far
	newlyQueued []queuedJob
	// latest has the summaries that may replace an earlier one, by generation. These are the ended
	// jobs, or all jobs of a request with generations.
	latest map[uint64]*musterv1.JobSummary

	// These fields of the answer are only for a request with generations.
	tasks          []*musterv1.ListJobsResponse_Task
	lastGeneration uint64

	// These fields say where the next step begins. Section 0 continues at the name. Section 1
	// continues at the generation in number, and section 2 with the ends before that number.
	section uint64
	name    string
	number  uint64
	// isNameHidden is true if the caller may not learn that name, so the page must go on.
	isNameHidden bool

	steps int // of this page so far
	cost  int // of the present step, in the units of pageCost
	bytes int // of this page so far
}

// NewJobList begins the page that a request asks for. nowMs is the wall clock. It refuses a
// malformed pattern or token.
func NewJobList(q *musterv1.ListJobsRequest, nowMs int64) (*JobList, *musterv1.Refusal) {
	l := &JobList{Queued: map[uint64]*musterv1.JobSummary{}, q: q, nowMs: nowMs, latest: map[uint64]*musterv1.JobSummary{}}
	for _, given := range q.GetPatterns() {
		pattern := strings.ReplaceAll(given, "[!", "[^") // a shell negates with "!", path.Match with "^"
		if _, err := path.Match(pattern, ""); err != nil {
			return nil, refuseField(musterv1.Reason_REASON_INVALID, "patterns",
				"the pattern %.80q is malformed: use *, ? and [...] as in a shell", given).GetRefusal()
		}
		l.patterns = append(l.patterns, pattern)
	}
	if !strings.ContainsAny(strings.Join(l.patterns, ""), wildcards) {
		l.names = slices.Compact(slices.Sorted(slices.Values(l.patterns)))
	}
	if q.GetPageToken() != "" {
		from, err := parseCursor(q.PageToken)
		if err != nil {
			return nil, refuseField(musterv1.Reason_REASON_INVALID, "page_token", "%v", err).GetRefusal()
		}
		l.section = from.section
		l.name = from.world
		l.number = from.generation
	}
	return l, nil
}

const (
	// wildcards are the characters that may not stand for themselves in a pattern.
	wildcards = `*?[]\`
	// listSections is the number of sections of a listing.
	listSections = 3
	// maxListSteps bounds the work for one page, however few jobs match.
	maxListSteps = 100
)

// ListJobs runs all steps of a page.
func (read StepReader) ListJobs(r Rights, l *JobList) (err error) {
	for more := true; more && err == nil; {
		err = read(func(s *State) { more = s.continueList(r, l) })
	}
	l.fillQueued()
	return err
}

// ListJobs runs one step, which adds some jobs that the caller may read to a page. Call it again
// while it returns true.
func (s *State) ListJobs(r Rights, l *JobList) (more bool) {
	defer l.fillQueued()
	return s.continueList(r, l)
}

// fillQueued brings Queued up to date. It needs no lock.
func (l *JobList) fillQueued() {
	if len(l.Queued) == 0 {
		l.Queued = make(map[uint64]*musterv1.JobSummary, len(l.newlyQueued))
	}
	for _, q := range l.newlyQueued {
		l.Queued[q.world] = q.summary
	}
	l.newlyQueued = nil
}

// queuedJob is an entry of JobList.Queued.
type queuedJob struct {
	world   uint64
	summary *musterv1.JobSummary
}

// continueList runs one step.
func (s *State) continueList(r Rights, l *JobList) (more bool) {
	l.steps++
	l.cost = 0
	l.isNameHidden = false
	filtersHiddenFields := len(l.patterns) > 0 || len(l.q.GetLabels()) > 0 || l.q.GetOnlyTroubled()
	l.showsPool = l.q.GetWithPool() && !filtersHiddenFields && s.ShowsPoolTo(r)
	// Each of these functions reports whether it has reached the end of its section.
	sections := [listSections]func(Rights, *JobList) bool{s.listLivingJobs, s.listLivingWorlds, s.listEnded}
	if len(l.q.GetGenerations()) > 0 {
		const last = listSections - 1
		sections[last] = s.listGenerations
		l.section = max(l.section, last)
	}
	for l.section < listSections {
		done := sections[l.section](r, l)
		if !done {
			return l.isNameHidden || (l.bytes < pageBytes && l.steps < maxListSteps)
		}
		l.section++
		l.name, l.number = "", 0
	}
	return false
}

// Answer returns the page. It needs no lock.
func (l *JobList) Answer() *musterv1.ListJobsResponse {
	page := &musterv1.ListJobsResponse{NowUnixMs: l.nowMs, Tasks: l.tasks, LastGeneration: l.lastGeneration}
	page.Jobs = slices.DeleteFunc(l.jobs, func(v *musterv1.JobSummary) bool {
		return cmp.Or(l.latest[v.Generation], v) != v // the job has ended between two steps
	})
	if l.section < listSections {
		page.NextPageToken = cursor{section: l.section, world: l.name, generation: l.number}.String()
	}
	return page
}

// isStepOver reports whether the present step has done enough work, or the page is full.
func (l *JobList) isStepOver() bool { return l.cost >= pageCost || l.bytes >= pageBytes }

// listGenerations continues a request with generations, at the index in l.number.
func (s *State) listGenerations(r Rights, l *JobList) (done bool) {
	l.lastGeneration = s.core.Generation
	for ; l.number < uint64(len(l.q.Generations)); l.number++ {
		if l.isStepOver() {
			return false
		}
		l.cost += worldCost
		generation := l.q.Generations[l.number]
		isJob := s.listJobOrPast(r, l, generation)
		if !isJob {
			s.listWorldOrTask(r, l, generation)
		}
	}
	return true
}

// listJobOrPast lists the array, job of roles or record with a generation, if there is one. Many
// tasks may lead to one array, which a page summarizes only once.
func (s *State) listJobOrPast(r Rights, l *JobList, generation uint64) (exists bool) {
	_, isListed := l.latest[generation]
	switch j, p := s.jobs.byGeneration[generation], s.history.byGeneration[generation]; {
	case isListed:
	case j != nil:
		s.listJob(r, l, j)
	case p != nil:
		s.listPast(r, l, p)
	default:
		return false
	}
	return true
}

// listWorldOrTask lists the world with a generation, or its array if it is a task.
func (s *State) listWorldOrTask(r Rights, l *JobList, generation uint64) {
	if s.byGeneration[generation] == nil {
		l.cost += len(s.ended) / 16 // worldRecord searches them
	}
	rec := s.worldRecord(generation)
	if rec == nil {
		return
	}
	if !rec.Replica.GetIsTask() {
		s.listWorld(r, l, rec)
		return
	}
	if s.isRepeatedTask(rec) {
		return // its array and index would mean the new run
	}
	array := rec.Replica.Generation
	s.listJobOrPast(r, l, array)
	if v := l.latest[array]; v != nil && !v.Redacted { // other teams may not see the index
		task := &musterv1.ListJobsResponse_Task{Generation: generation, Array: array, Index: rec.Replica.Number}
		l.tasks = append(l.tasks, task)
		l.bytes += proto.Size(task)
	}
}

// isRepeatedTask reports whether the task of a world has got another world since, or waits for one.
func (s *State) isRepeatedTask(rec *musterv1.WorldRecord) bool {
	latest := s.latestRecord(rec.World)
	if latest.GetGeneration() != rec.Generation {
		return latest.GetReplica().GetGeneration() == rec.Replica.Generation
	}
	r, position := s.roleOf(rec)
	return r != nil && s.worlds[rec.World] == nil && r.outcomeAt(position) == outcome{}
}

// listLivingJobs continues section 0. A page ends only at a job that the caller sees, since the
// token of the next page reveals the name of that job.
func (s *State) listLivingJobs(r Rights, l *JobList) (done bool) {
	for name, j := range s.candidateJobs(l) {
		isHidden := j.hasEnded() || !r.seesJob(j.rec.Team, j.rec.Generation)
		if l.cost >= pageCost || (l.isStepOver() && !isHidden) {
			l.name, l.isNameHidden = name, isHidden
			return false
		}
		l.cost += scanCost
		if !isHidden {
			s.listJob(r, l, j)
		}
	}
	return true
}

// candidateJobs yields the jobs that section 0 has yet to visit.
func (s *State) candidateJobs(l *JobList) iter.Seq2[string, *job] {
	return func(yield func(string, *job) bool) {
		if l.names == nil {
			s.jobs.byName.Ascend(l.name, yield)
		}
		for _, name := range l.names {
			if j := s.job(name); j != nil && name >= l.name && !yield(name, j) {
				return
			}
		}
	}
}

// listLivingWorlds continues section 1.
func (s *State) listLivingWorlds(r Rights, l *JobList) (done bool) {
	for generation := range mergeAscending(s.candidateWorlds(l), s.jobsOfOthers(r, l)) {
		l.number = generation
		if l.isStepOver() {
			return false
		}
		l.cost += scanCost
		if w := s.byGeneration[generation]; w != nil {
			s.listWorld(r, l, w.rec)
		} else if j := s.jobs.byGeneration[generation]; j != nil && !j.hasEnded() {
			s.listJob(r, l, j)
		}
	}
	return true
}

// jobsOfOthers returns the generations of the redacted arrays and jobs of roles that section 1 has
// yet to visit, in order. No index has those, so it collects them only once for each page.
func (s *State) jobsOfOthers(r Rights, l *JobList) []uint64 {
	if !l.showsPool {
		return nil
	}
	if l.otherJobs == nil {
		l.otherJobs = []uint64{}
		for _, j := range unsorted(nil, s.jobs.byGeneration) {
			if !j.hasEnded() && !r.seesJob(j.rec.Team, j.rec.Generation) {
				l.otherJobs = append(l.otherJobs, j.rec.Generation)
			}
		}
		slices.Sort(l.otherJobs)
	}
	visited, _ := slices.BinarySearch(l.otherJobs, l.number)
	return l.otherJobs[visited:]
}

// mergeAscending yields the numbers of two ascending sequences in ascending order.
func mergeAscending(first iter.Seq[uint64], second []uint64) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for n := range first {
			for ; len(second) > 0 && second[0] < n; second = second[1:] {
				if !yield(second[0]) {
					return
				}
			}
			if !yield(n) {
				return
			}
		}
		slices.Values(second)(yield)
	}
}

// candidateWorlds yields the generations that section 1 has yet to visit.
func (s *State) candidateWorlds(l *JobList) iter.Seq[uint64] {
	if l.names == nil {
		return func(yield func(uint64) bool) { s.generations.Ascend(l.number, yield) }
	}
	var generations []uint64
	for _, name := range l.names {
		if w := s.worlds[name]; w != nil && w.rec.Generation >= l.number {
			generations = append(generations, w.rec.Generation)
		}
	}
	slices.Sort(generations)
	return slices.Values(generations)
}

// candidateRecords yields the records that section 2 has yet to visit. owner is empty for all.
func (s *State) candidateRecords(l *JobList, owner string) iter.Seq[*pastJob] {
	all := s.history.endedBy(l.number-1, owner)
	if l.names == nil {
		return all
	}
	var named []*pastJob
	for _, name := range l.names {
		for p := range s.history.named(name) {
			named = append(named, p)
			if len(named)*worldCost > pageCost { // too many to sort in each step
				return all
			}
		}
	}
	named = slices.DeleteFunc(named, func(p *pastJob) bool { return p.ended >= l.number })
	slices.SortFunc(named, func(a, b *pastJob) int { return cmp.Compare(b.ended, a.ended) })
	return slices.Values(named)
}

// listEnded continues section 2. It merges three lists that are sorted by the number at the end:
// the ended worlds, the ended jobs and the history. Before each record of the history, it lists the
// worlds and jobs that have ended later.
func (s *State) listEnded(r Rights, l *JobList) (done bool) {
	if l.q.EndedWithinNs == 0 { // the request wants only living jobs
		return true
	}
	l.number = cmp.Or(l.number, s.core.Number+1) // the section begins after the latest end
	next := retainedCursor{
		world: sort.Search(len(s.ended), func(i int) bool { return s.ended[i].Ended >= l.number }) - 1,
		job:   sort.Search(len(s.jobs.ended), func(i int) bool { return s.jobs.ended[i].rec.Ended >= l.number }) - 1,
	}
	owner := l.q.Owner
	if l.q.Mine {
		owner = r.owner()
	}
	for p := range s.candidateRecords(l, owner) {
		// The request means wall time. Cluster time never runs faster, so a record that is too old
		// by the cluster clock is too old for the request, and so are all that follow.
		if s.core.ClockNs-p.endedNs > l.q.EndedWithinNs {
			break
		}
		caughtUp := s.listRetained(r, l, &next, p.ended)
		if !caughtUp {
			return false
		}
		l.number = p.ended
		s.listPast(r, l, p)
	}
	return s.listRetained(r, l, &next, 0)
}

// retainedCursor has the indexes of the next ended world and the next ended job to list, in
// State.ended and jobTable.ended. Each index counts down, and is -1 when none is left.
type retainedCursor struct{ world, job int }

// listRetained lists the worlds and jobs that have ended after a number and are not yet in the
// history, the latest end first. It returns false once the step is over, even if none is left.
func (s *State) listRetained(r Rights, l *JobList, next *retainedCursor, after uint64) (caughtUp bool) {
	for !l.isStepOver() {
		var worldEnd, jobEnd uint64 // 0 if none is left
		if next.world >= 0 {
			worldEnd = s.ended[next.world].Ended
		}
		if next.job >= 0 {
			jobEnd = s.jobs.ended[next.job].rec.Ended
		}
		switch {
		case worldEnd > after && worldEnd > jobEnd:
			s.listWorld(r, l, s.ended[next.world])
			l.number = worldEnd
			next.world--
		case jobEnd > after:
			s.listJob(r, l, s.jobs.ended[next.job])
			l.number = jobEnd
			next.job--
		default:
			return true
		}
	}
	return false
}

// listJob adds an array or a job of roles, if the request selects it and the caller sees it.
func (s *State) listJob(r Rights, l *JobList, j *job) {
	isSelected := l.selects(r, j.head()) && s.mayFilter(r, l.q.Labels, j.name(), j.rec.Generation)
	switch {
	case !isSelected:
	case r.seesJob(j.rec.Team, j.rec.Generation):
		v := s.viewSummaryOfJob(j)
		l.add(v, s.QueuedWorld(v))
		l.cost += summaryCost * (len(j.roles) + len(j.worlds()))
		if j.hasImage() && !j.hasEnded() {
			l.bytes += maxPullBytes
		}
		if j.awaitsOthers() { // the leader may add that it cannot run
			l.bytes += maxQueueReason
		}
	case l.showsPool:
		v := s.viewSummaryOfJob(j)
		l.addRedacted(v, s.QueuedWorld(v))
		l.cost += summaryCost * (len(j.roles) + len(j.worlds()))
	}
}

// listWorld adds a world that is a job of its own, if the request selects it and the caller sees
// it.
func (s *State) listWorld(r Rights, l *JobList, rec *musterv1.WorldRecord) {
	isSelected := l.selects(r, headOfWorld(rec)) && s.mayFilter(r, l.q.Labels, rec.World, rec.Generation)
	switch {
	case !isSelected || !isSubmitted(rec):
	case s.sees(r, rec):
		v := s.viewSummaryOfWorld(rec, l)
		l.add(v, s.QueuedWorld(v))
		if rec.AwaitsImage {
			l.bytes += maxPullBytes
		}
	case l.showsPool:
		v := s.summarizeWorld(rec)
		l.addRedacted(v, s.QueuedWorld(v))
	}
}

// viewSummaryOfJob is summarizeJob for a reader. That has the greatest time limit in the spec and
// the worlds. But a request may have lowered the limit, and a future world may get a default.
func (s *State) viewSummaryOfJob(j *job) *musterv1.JobSummary {
	v := s.summarizeJob(j)
	switch {
	case j.hasEnded():
	case j.isArray():
		v.TimeLimitNs = s.commonTimeLimit(j, int(v.Parts.Waiting+v.Parts.Running))
	default:
		v.TimeLimitNs = s.greatestTimeLimit(j)
	}
	return v
}

// viewSummaryOfWorld is summarizeWorld with a short cut. Most worlds of a long queue have never
// run, so their stored totals are current. A brief listing would drop their command.
func (s *State) viewSummaryOfWorld(rec *musterv1.WorldRecord, l *JobList) *musterv1.JobSummary {
	w := s.byGeneration[rec.Generation]
	isEmpty := w != nil && w.joined == 0 && w.places.Len() == 0
	hasNeverRun := rec.Totals != nil && rec.Totals.StartedUnixMs == 0 && rec.PlacedNs == 0 && rec.Attempt <= 1
	isPending := rec.Condition.Status == musterv1.Status_STATUS_PENDING
	if !isEmpty || !hasNeverRun || !isPending || !MayAskForHosts(rec) {
		v := s.summarizeWorld(rec)
		if rec.LateHosts != nil && rec.Condition.Status == musterv1.Status_STATUS_STARTING {
			v.Reason = describeLateHosts(rec.LateHosts)
		}
		if len(rec.Predecessors) > 0 && rec.Condition.Status == musterv1.Status_STATUS_STARTING {
			v.Reason = s.describePredecessors(rec)
		}
		return v
	}
	v := newSummary(headOfWorld(rec), nil, rec.Totals)
	v.TimeLimitNs = rec.Spec.TimeLimitNs
	v.Private = rec.Spec.Private
	v.Labels = rec.Labels
	v.Ranks, v.Gpus = sizeOfSpec(rec.Spec)
	if !l.q.Brief {
		if s.follows(jobsHaveBatchRecords) {
			v.Batch = fillBatchRecord(l.newBatchRecord(), rec.Labels, rec.Spec)
		}
		v.Command = printCommand(rec.Spec.Exec)
		v.Reason = rec.Condition.Reason
		v.Account = timeAccount(rec, s.core.ClockNs)
		raiseSummaryStep(v, rec)
		v.RanNs = s.runTime(rec)
	}
	s.classifySummary(v, nil)
	return v
}

// newBatchRecord allocates in blocks, since a long queue needs a record for each job.
func (l *JobList) newBatchRecord() *musterv1.BatchRecord {
	if len(l.spareRecords) == 0 {
		l.spareRecords = make([]musterv1.BatchRecord, 32)
	}
	b := &l.spareRecords[0]
	l.spareRecords = l.spareRecords[1:]
	return b
}

// listPast adds a record of the history, if the request selects it and the caller sees it.
func (s *State) listPast(r Rights, l *JobList, p *pastJob) {
	isSelected := l.selects(r, p.jobHead) && s.mayFilter(r, l.q.Labels, p.name, p.generation)
	switch {
	case !isSelected:
	case s.seesPast(r, p):
		l.add(p.summary(), 0)
	case l.showsPool && s.keepsHistoryOf(p.jobHead):
		l.addRedacted(p.summary(), 0)
	}
}

// selects reports whether a job meets the conditions of the request, and adds that work to the cost
// of the step. A head has no labels, so JobList.add checks those. Mine does not restrict a pass,
// which owns nothing and sees only its own job anyway.
func (l *JobList) selects(r Rights, h jobHead) bool {
	q := l.q
	l.cost += labelCost
	switch {
	case q.Mine && h.owner != r.owner() && !r.isKind(musterv1.Caller_KIND_PASS):
		return false
	case q.Owner != "" && q.Owner != h.owner:
		return false
	case q.Team != "" && q.Team != h.team:
		return false
	case len(q.Statuses) > 0 && !slices.Contains(q.Statuses, h.status):
		return false
	case h.ended != 0 && l.nowMs-h.endedMs > q.EndedWithinNs/millisecond:
		return false
	}
	return l.matchesPattern(h.name)
}

// matchesPattern reports whether a name matches one of the patterns of the request, or the request
// has none. Each comparison adds to the cost of the step.
func (l *JobList) matchesPattern(name string) bool {
	if len(l.patterns) == 0 {
		return true
	}
	for _, pattern := range l.patterns {
		l.cost += 1 + len(pattern)*len(name)/16
		ending := pattern[strings.LastIndexAny(pattern, wildcards)+1:]
		if !strings.HasSuffix(name, ending) { // path.Match would try each position after a star
			continue
		}
		if ok, _ := path.Match(pattern, name); ok { // NewJobList has refused malformed patterns
			return true
		}
	}
	return false
}

const (
	// summaryCost is the cost of one summary, in the units of pageCost.
	summaryCost = 50
	// maxQueueReason is the number of bytes that a page leaves for each reason from the scheduler.
	maxQueueReason = 256
	// maxPullBytes is the same for the progress of a pull.
	maxPullBytes = 1024
)

// add adds a summary to the page, if it has the labels of the request. queued is the generation of
// the job's world in the queue, or 0.
func (l *JobList) add(v *musterv1.JobSummary, queued uint64) {
	// The summary has collected hosts: at most one for each rank, and only until they were too many.
	l.cost += summaryCost + int(min(v.Ranks, maxHostBytes))
	if !hasLabels(v.Labels, l.q.Labels) {
		return
	}
	if isFinal(v.Status) || len(l.q.Generations) > 0 {
		l.latest[v.Generation] = v
	}
	if l.q.Brief && !isFinal(v.Status) && !v.Redacted { // without labels, only Batch has the partition
		v.Command, v.Reason, v.Account = "", "", nil
		v.Batch = nil // It would double the labels of a long queue.
		v.Bill = nil
	}
	l.jobs = append(l.jobs, v)
	l.bytes += boundSummaryBytes(v)
	if queued != 0 {
		l.newlyQueued = append(l.newlyQueued, queuedJob{queued, v})
	}
	if queued != 0 && !l.q.Brief {
		l.bytes += maxQueueReason
	}
}

// addRedacted is add for the job of another team.
func (l *JobList) addRedacted(v *musterv1.JobSummary, queued uint64) {
	l.cost += summaryCost
	l.add(Redact(v), queued)
}

// boundSummaryBytes returns at least the encoded size of a summary. For a world that has never run
// it adds up the texts, which is several times as fast as proto.Size.
func boundSummaryBytes(v *musterv1.JobSummary) int {
	const numbersAndTags, tagsOfLabel = 96, 9
	hasMessages := v.Parts != nil || v.Account != nil || v.Batch != nil || v.LatestRun != nil || v.Bill != nil || v.Deferral != nil
	if v.Status != musterv1.Status_STATUS_PENDING || v.StartedUnixMs != 0 || hasMessages {
		return proto.Size(v)
	}
	n := numbersAndTags + len(v.Job) + len(v.Owner) + len(v.Team) + len(v.Submitter) + len(v.Command) + len(v.Reason) + len(v.Hosts)
	for _, label := range v.Labels {
		n += tagsOfLabel + len(label.Key) + len(label.Value)
	}
	return n
}

// QueuedWorld returns the generation of the world for whose hosts a job waits, or 0.
//
// A world of its own waits if it has vacant places, and neither pauses nor stops. An array or a job
// of roles waits if some of its parts do, and it is Pending or runs no part.
func (s *State) QueuedWorld(v *musterv1.JobSummary) uint64 {
	if w := s.byGeneration[v.GetGeneration()]; w != nil {
		waitsForHosts := len(w.vacant) > 0 && w.rec.PausedUntilNs == 0 && w.rec.Stop == 0
		if waitsForHosts && MayAskForHosts(w.rec) {
			return v.Generation
		}
	}
	if v.GetParts().GetWaiting() == 0 {
		return 0
	}
	if v.Parts.Running == 0 || v.Status == musterv1.Status_STATUS_PENDING {
		return s.FirstQueued(v.Job, v.Generation)
	}
	return 0
}
