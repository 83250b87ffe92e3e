package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file decides what the state remembers about jobs that have run. Here "job" means anything
// that was submitted: a job of roles, an array, or a world that is part of neither.
//
// The facts about a job take three forms, each derived from the one before:
//
//	totals   what a world has used over all its attempts, or a job over all its ended worlds
//	summary  the JobSummary that listings show, computed on demand from the job and its totals
//	record   a shortened summary in the history, which outlasts the job (store_history.go)
//
// The history gets a record when the state forgets the ended job itself, because the job is too
// old, one of too many, replaced or deleted. So each job is in one place, and an array that can
// still be retried has no record yet. The replicas and tasks of a job get no records of their own.
//
// A record does not occupy its name, so a new job may take that name. Until then the name means the
// latest record, and a new job can name it as a dependency. The record of a deleted job stays in
// listings, but its name no longer means it.
//
// A record is dropped when the end of its job is as old as the setting history. It is dropped
// earlier if the history is full and its owner has the most records.
//
// The history stores summaries, so the summary of an ended job is part of the rules, to the byte.
// Before the gate jobsLeaveHistory the state stored neither totals nor records.
//
// The script history_totals.txt shows totals and summaries, and history_queued.txt those of a
// preempted job. history_age.txt shows expiry and upgrades, and history_rights.txt who reads what.

// recordWorld adds an ended world to the history, unless it is part of a job or too old.
func (s *State) recordWorld(rec *musterv1.WorldRecord, deleted bool) {
	head := headOfWorld(rec)
	if isSubmitted(rec) && s.keepsHistoryOf(head) {
		s.putPast(head, s.summarizeWorld(rec), rec, deleted)
	}
}

// recordJob adds an ended array or job of roles to the history, unless it is too old.
func (s *State) recordJob(j *job, deleted bool) {
	head := j.head()
	if s.keepsHistoryOf(head) {
		s.putPast(head, s.summarizeJob(j), j.asWorld(), deleted)
	}
}

// isSubmitted reports whether a world is a job of its own: it has a spec, and is no replica or
// task.
func isSubmitted(rec *musterv1.WorldRecord) bool { return rec.Spec != nil && rec.Replica == nil }

// defaultHistoryNs applies while the setting history is unset, as after an upgrade.
const defaultHistoryNs = 90 * day

// keepsHistoryOf reports whether an ended job is recent enough for the history. If the setting is
// negative, the history keeps no job.
func (s *State) keepsHistoryOf(h jobHead) bool {
	ageNs := s.core.ClockNs - h.endedNs
	return s.follows(jobsLeaveHistory) && ageNs < cmp.Or(s.core.Settings.GetHistoryNs(), defaultHistoryNs)
}

// These constants bound the texts of a record, in bytes.
const (
	maxPastReason = 160
	maxPastHosts  = 48
	maxPastLabels = 112
	// maxPastTexts bounds those three and the command together. The command gets what they leave.
	maxPastTexts = 400
)

// shortenSummary cuts a summary to the size of a record, and marks it as one. It keeps or omits
// each label as a whole, since a cut value would match the wrong selections.
func shortenSummary(v *musterv1.JobSummary) {
	v.Reason = cutText(v.Reason, maxPastReason)
	v.Hosts = cutText(v.Hosts, maxPastHosts)
	var kept []*musterv1.Label
	labelBytes := 0
	for _, label := range v.Labels {
		size := proto.Size(label) + 2 // with the tag and the length of its field
		if labelBytes+size <= maxPastLabels {
			kept = append(kept, label)
			labelBytes += size
		}
	}
	v.LabelsCut = len(kept) < len(v.Labels)
	v.Labels = kept
	v.Command = cutText(v.Command, maxPastTexts-labelBytes-len(v.Reason)-len(v.Hosts))
	shortenBatchRecord(v.Batch)
	shortenBill(v.Bill)
	v.OnlyHistory = true
}

// maxHistoryDrops is how many records one entry drops for their age. Readers skip the other records
// that are too old.
const maxHistoryDrops = 256

// dropOldHistory drops some records that are too old. It runs before the commands of an entry.
func (s *State) dropOldHistory() {
	for range maxHistoryDrops {
		oldest, ok := s.history.byEnd.Min()
		if !ok || s.keepsHistoryOf(oldest.jobHead) {
			return
		}
		s.dropPast(oldest)
	}
}

// maxPastVisits bounds the records that a search by name or number visits.
const maxPastVisits = 4096

// findPast returns the record of a name and a generation, if the caller may read it; else nil.
// Generation 0 means the latest record that the caller may read. If the job of that record was
// deleted, the name means nothing, and earlier records do not count.
func (s *State) findPast(r Rights, name string, generation uint64) *pastJob {
	if p := s.history.byGeneration[generation]; s.seesPast(r, p) && p.name == name {
		return p
	}
	if generation != 0 {
		return nil
	}
	visited := 0
	for p := range s.history.named(name) {
		visited++
		if visited > maxPastVisits {
			return nil
		}
		if !s.seesPast(r, p) {
			continue
		}
		if p.summary().Deleted {
			return nil
		}
		return p
	}
	return nil
}

// seesPast reports whether a caller may read a record, which may be nil. No caller reads a record
// that is too old, even if it has not been dropped yet.
func (s *State) seesPast(r Rights, p *pastJob) bool {
	return p != nil && s.keepsHistoryOf(p.jobHead) && r.seesJob(p.team, p.generation)
}

// Summaries. JobSummary in job_summary.proto describes each field.

// summarizeWorld describes a living or ended world.
func (s *State) summarizeWorld(rec *musterv1.WorldRecord) *musterv1.JobSummary {
	var totals *musterv1.Totals
	var joinedRanks, allocatedGPUs uint32
	if w := s.byGeneration[rec.Generation]; w != nil {
		totals = s.totalsWithHosts(w)
		s.bookBill(totals, w)
		joinedRanks = w.joined
		allocatedGPUs = uint32(w.allocation.GPUs)
		hasRun := totals.StartedUnixMs != 0 || rec.Attempt > 1 || w.joined > 0
		if hasRun {
			totals.LatestRun = s.latestRun(w, maxListedRanks)
		}
	} else {
		totals = s.totalsOf(rec, Room{})
	}
	wantedRanks, wantedGPUs := sizeOfSpec(rec.Spec)

	v := newSummary(headOfWorld(rec), rec.Spec, totals)
	v.Labels = rec.Labels
	v.Batch = s.batchRecord(rec.Labels, rec.Spec)
	v.LatestRun = totals.LatestRun
	if len(v.Bill.GetRoles()) > 0 {
		v.Bill.Requested = requestOf(rec.Spec, 1)
	}
	v.Ranks = cmp.Or(wantedRanks, joinedRanks) // an open world wants no definite number
	// The first count that is not 0 applies: the GPUs that it has now, has had, or asks for.
	v.Gpus = cmp.Or(allocatedGPUs, rec.Totals.GetGpus(), wantedGPUs)
	v.RanNs = s.runTime(rec)
	v.ExitCode = ExitCodeOf(v.Status, rec.FirstCause)
	v.Reason = rec.Condition.Reason
	v.Detail = rec.Condition.Detail
	if isFailureQuoting(rec.Condition, rec.FirstCause) {
		v.Reason = rec.FirstCause.Text
	}
	raiseSummaryStep(v, rec)
	v.Slow = slowRankOf(rec)
	s.classifySummary(v, rec.FirstCause)
	s.classifyDeferredWorld(v, rec)
	return v
}

// summarizeJob describes a living or ended array or job of roles. The command and the labels are
// those of its first role.
func (s *State) summarizeJob(j *job) *musterv1.JobSummary {
	worlds := j.worlds()
	totals := j.totals()
	if !j.hasEnded() { // a living job shows only the hosts of its living worlds
		totals.Hosts, totals.MoreHosts = nil, false
	}
	allocatedGPUs := uint32(0)
	for _, w := range worlds {
		j.addTotals(totals, s.totalsWithHosts(w), s.runTime(w.rec))
		allocatedGPUs += uint32(w.allocation.GPUs)
	}
	totals.Bill = s.billOfJob(j)

	first := j.roles[0].spec()
	v := newSummary(j.head(), first.World, totals)
	v.Labels = first.Labels
	v.Batch = s.batchRecord(first.Labels, first.World)
	switch {
	case j.hasOneWorld() && len(worlds) == 1:
		v.LatestRun = s.latestRun(worlds[0], maxListedRanks)
	case j.hasOneWorld() && j.hasEnded():
		v.LatestRun = totals.LatestRun
	}
	v.Restarts = max(v.Restarts, j.rec.Restarts)
	j.summarizeRoles(v)
	if j.hasEnded() && s.follows(jobsHaveBatchRecords) {
		s.raiseToDefaultLimit(v, j)
	}
	if allocatedGPUs != 0 {
		v.Gpus = allocatedGPUs
	}
	for _, w := range worlds {
		// A world may have the default time limit of its team, or a limit that was changed later.
		v.TimeLimitNs = max(v.TimeLimitNs, w.rec.Spec.TimeLimitNs)
		if !j.isArray() {
			raiseSummaryStep(v, w.rec)
		}
		if slow := slowRankOf(w.rec); slow.GetCostNs() > v.Slow.GetCostNs() {
			slow.Text = w.rec.World + ": " + slow.Text
			v.Slow = slow
		}
	}
	v.RanNs = s.runTimeOfJob(j, totals, v.EndedUnixMs)

	var cause *musterv1.Cause
	if v.Status == musterv1.Status_STATUS_FAILED { // any other job has survived its first cause
		cause = j.rec.FirstCause
	}
	v.ExitCode = ExitCodeOf(v.Status, cause)
	v.Reason = j.rec.Condition.Reason
	v.Detail = j.rec.Condition.Detail
	if !j.isArray() && isFailureQuoting(j.rec.Condition, cause) {
		v.Reason = j.rec.FailedWorld + ": " + cause.Text
	}
	s.classifySummary(v, cause)
	s.classifyDependent(v, j)
	s.classifyDeferredJob(v, j)
	return v
}

// classifySummary adds the failure and the obstacle, so that no client has to read the reason. The
// leader may know a better obstacle.
func (s *State) classifySummary(v *musterv1.JobSummary, cause *musterv1.Cause) {
	if !s.follows(summariesAreTyped) {
		return
	}
	v.Failure = failureOf(v.Status, cause)
	if !isFinal(v.Status) {
		v.Obstacle = musterv1.JobSummary_OBSTACLE_ROOM
	}
}

// classifyDependent corrects classifySummary for a job that has not got past its dependencies.
func (s *State) classifyDependent(v *musterv1.JobSummary, j *job) {
	switch {
	case !s.follows(summariesAreTyped) || !j.awaitsOthers():
	case !j.hasEnded():
		v.Obstacle = musterv1.JobSummary_OBSTACLE_DEPENDENCY
	case v.Status == musterv1.Status_STATUS_FAILED && len(j.rec.Awaited) > 0:
		v.Failure = musterv1.Failure_FAILURE_DEPENDENCY
	}
}

// outOfMemory begins the Exit.failure of a program that has run out of memory, with the agents of
// all releases.
const outOfMemory = "out of memory: "

// failureOf returns what the result of ExitCodeOf stands for. cause may be nil.
func failureOf(status musterv1.Status, cause *musterv1.Cause) musterv1.Failure {
	switch {
	case status != musterv1.Status_STATUS_FAILED:
		return musterv1.Failure_FAILURE_UNSPECIFIED
	case whoseFault(cause) == theMachine, cause.GetFault() == musterv1.Cause_FAULT_REGISTRY:
		return musterv1.Failure_FAILURE_HOST
	case whoseFault(cause) == theTimeLimit:
		return musterv1.Failure_FAILURE_TIME_LIMIT
	case cause.GetExit().GetOutOfMemory(), saysOutOfMemory(reportedFailure(cause.GetExit())):
		return musterv1.Failure_FAILURE_OUT_OF_MEMORY
	case cause.GetExit().GetSignal() != 0:
		return musterv1.Failure_FAILURE_SIGNAL
	}
	return musterv1.Failure_FAILURE_EXIT
}

// maxSubmitter bounds Totals.submitter, in bytes.
const maxSubmitter = 64

// keptSubmitter returns what a new job of an owner keeps of the submitter in its request. An
// identity stands for one person, so its jobs need none.
func (s *State) keptSubmitter(owner, submitter string) string {
	isShared := owner == rootOwner || owner == ""
	if !s.follows(summariesAreTyped) || !isShared || len(submitter) > maxSubmitter {
		return ""
	}
	return submitter
}

// summarizeRoles adds all roles of j to its summary: the counts of their replicas or tasks, the
// ranks and GPUs that they ask for, and their greatest time limit. An array asks for the ranks and
// GPUs of one task.
func (j *job) summarizeRoles(v *musterv1.JobSummary) {
	v.Parts = &musterv1.JobSummary_Parts{}
	for i, counts := range j.view().Roles {
		v.Parts.Waiting += counts.Waiting
		v.Parts.Running += counts.Running
		v.Parts.Completed += counts.Completed
		v.Parts.Failed += counts.Failed
		v.Parts.Stopped += counts.Stopped

		role := j.roles[i].spec()
		ranks, gpus := sizeOfSpec(role.World)
		v.Ranks += ranks * replicasOf(role)
		v.Gpus += gpus * replicasOf(role)
		v.TimeLimitNs = max(v.TimeLimitNs, role.World.TimeLimitNs)
	}
}

// raiseToDefaultLimit adds the team's default time limit to the summary of a job without worlds.
func (s *State) raiseToDefaultLimit(v *musterv1.JobSummary, j *job) {
	for _, r := range j.roles {
		spec := r.spec().World
		takesDefault := spec.TimeLimitNs == 0 && spec.Exec != nil && !OnlyReserved(spec)
		if takesDefault {
			v.TimeLimitNs = max(v.TimeLimitNs, s.termsOf(j).TimeLimitNs)
		}
	}
}

// runTimeOfJob returns how long j has run. For a job of roles that is the longest run time among
// its worlds. For an array it is the time from its start to its end or to now, without the pauses
// before retries. totals includes the living worlds, and endedMs is 0 while the job lives.
func (s *State) runTimeOfJob(j *job, totals *musterv1.Totals, endedMs int64) int64 {
	if !j.isArray() || totals.StartedUnixMs == 0 {
		return totals.EarlierRanNs
	}
	untilMs := cmp.Or(endedMs, s.core.WallMs)
	return max(untilMs-totals.StartedUnixMs-totals.IdleMs, 0) * millisecond
}

// newSummary returns a summary with the fields that worlds and jobs have in common.
func newSummary(h jobHead, spec *musterv1.WorldSpec, t *musterv1.Totals) *musterv1.JobSummary {
	return &musterv1.JobSummary{
		Job:         h.name,
		Generation:  h.generation,
		Kind:        h.kind,
		Owner:       h.owner,
		Team:        h.team,
		Status:      h.status,
		EndedUnixMs: h.endedMs,

		Command:     printCommand(spec.GetExec()),
		TimeLimitNs: spec.GetTimeLimitNs(),
		Private:     spec.GetPrivate(),

		Hosts:           foldHosts(t),
		Restarts:        t.Restarts,
		SubmittedUnixMs: t.SubmittedUnixMs,
		StartedUnixMs:   t.StartedUnixMs,
		GpuSeconds:      t.GpuMs / 1000,
		PeakMemoryBytes: t.PeakMemoryBytes,
		Account:         t.Account,
		Submitter:       t.Submitter,
		Bill:            t.Bill,
	}
}

// sizeOfSpec returns the ranks and GPUs that a spec asks for. Both are 0 for an open world. The
// spec of an elastic role need not have a shape, so it counts with at least its minimum.
func sizeOfSpec(spec *musterv1.WorldSpec) (ranks, gpus uint32) {
	ranks, _ = wantedSize(spec)
	ranks = max(ranks, spec.GetElastic().GetMinProcs())
	return ranks, ranks * uint32(roomOfRank(spec).GPUs)
}

// Exit codes of jobs whose programs were not at fault.
const (
	ExitHostFault = 93
	ExitTimeLimit = 124
)

// ExitCodeOf returns the exit code for a status and its first cause, which may be nil. A job that
// has failed or was stopped has the code of its program, or 1 if there is none.
func ExitCodeOf(status musterv1.Status, cause *musterv1.Cause) uint32 {
	switch {
	case !isFinal(status) || status == musterv1.Status_STATUS_COMPLETED:
		return 0
	case whoseFault(cause) == theMachine, cause.GetFault() == musterv1.Cause_FAULT_REGISTRY:
		return ExitHostFault
	case whoseFault(cause) == theTimeLimit:
		return ExitTimeLimit
	}
	return cmp.Or(exitCode(cause.GetExit()), 1)
}

// raiseSummaryStep raises the step of a summary to the furthest step of a world's present attempt.
// If that attempt has reported no step, the furthest step of the earlier attempts counts.
func raiseSummaryStep(v *musterv1.JobSummary, rec *musterv1.WorldRecord) {
	if step := cmp.Or(rec.Step, rec.EarlierStep); step > v.GetStep() {
		v.Step = &step
	}
}

// printCommand returns the beginning of a program's command line, quoted as for a shell.
func printCommand(exec *musterv1.Exec) string {
	if exec == nil {
		return ""
	}
	line := []byte(quoteCommandWord(exec.Program))
	if exec.Program == "" && exec.Image != nil {
		line = []byte("(entry point)")
	}
	for _, arg := range exec.Args {
		if len(line) > maxText {
			break
		}
		line = append(line, ' ')
		line = append(line, quoteCommandWord(arg)...)
	}
	return cutText(string(line), maxText)
}

// quoteCommandWord cuts a word to maxText. It adds single quotes unless a shell would read the
// word as it is.
func quoteCommandWord(word string) string {
	word = cutText(word, maxText)
	if consistsOf(word, "-_./:=,+@%") {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// cutText cuts a text to a number of bytes, like clipTo. A cut text ends with "...", which is the
// mark that JobSummary documents.
func cutText(text string, most int) string {
	if len(text) <= most {
		return text
	}
	return strings.TrimSuffix(clipTo(text, most), "…") + "..."
}

// foldHosts joins the names of the hosts in t, and folds consecutive numbers: "gpu[01-03],gpu07".
// The list ends with "..." if further hosts did not fit into t.
func foldHosts(t *musterv1.Totals) string {
	names := slices.Clone(t.Hosts)
	slices.SortFunc(names, func(a, b string) int { // shorter numbers come first, so gpu9 precedes gpu10
		return cmp.Or(cmp.Compare(trimHostNumber(a), trimHostNumber(b)), len(a)-len(b), cmp.Compare(a, b))
	})
	groups := groupHosts(names)
	if t.MoreHosts {
		groups = append(groups, "...")
	}
	return strings.Join(groups, ",")
}

// groupHosts folds each run of names with consecutive numbers, and keeps their order.
func groupHosts(names []string) (groups []string) {
	for len(names) > 0 {
		group, n := foldFirstHosts(names)
		groups = append(groups, group)
		names = names[n:]
	}
	return groups
}

// foldFirstHosts folds the first name together with the following names that continue its number.
// It returns the text for that group, and how many names the group has.
func foldFirstHosts(names []string) (group string, n int) {
	prefix := trimHostNumber(names[0])
	digits := names[0][len(prefix):]
	first, err := strconv.ParseUint(digits, 10, 32)
	if err != nil { // the name has no number, or a huge one
		return names[0], 1
	}
	n = 1
	for n < len(names) && names[n] == fmt.Sprintf("%s%0*d", prefix, len(digits), first+uint64(n)) {
		n++
	}
	if n == 1 {
		return names[0], 1
	}
	return fmt.Sprintf("%s[%s-%s]", prefix, digits, names[n-1][len(prefix):]), n
}

// trimHostNumber returns a name without the digits at its end.
func trimHostNumber(name string) string { return strings.TrimRight(name, "0123456789") }

// Totals. The stored totals of a living world lag behind: they are written when the world is
// charged or requeued, and when a run ends. totalsOf and bookBill add what has happened since.
// When a world ends, closeTotals completes its totals, and adds them to those of its job.
//
// Worlds and jobs from older rules have no stored totals, so theirs begin with an estimate.

// newTotals returns the totals of a world or job that is submitted now.
func (s *State) newTotals() *musterv1.Totals {
	if !s.follows(jobsLeaveHistory) {
		return nil
	}
	t := &musterv1.Totals{SubmittedUnixMs: s.entry.wallMs}
	if s.follows(grantsAreRecorded) {
		t.Bill = &musterv1.Bill{}
	}
	return t
}

// totalsOf returns a copy of the totals of a world, brought up to now. allocation is the room that
// the world has had since it was last charged. With an empty allocation, no GPU time is added.
func (s *State) totalsOf(rec *musterv1.WorldRecord, allocation Room) *musterv1.Totals {
	// The condition has its time on both clocks, so it can convert cluster time to wall time.
	unixMs := func(ns int64) int64 { return rec.Condition.SinceUnixMs + (ns-rec.Condition.SinceNs)/millisecond }
	t := proto.CloneOf(rec.Totals)
	if t == nil { // estimate the submission from the attempt, or from the placement if that is earlier
		submittedNs := min(rec.AttemptSinceNs, cmp.Or(rec.PlacedNs, maxClock))
		t = &musterv1.Totals{SubmittedUnixMs: unixMs(submittedNs)}
	}
	if t.StartedUnixMs == 0 && rec.PlacedNs != 0 {
		t.StartedUnixMs = max(unixMs(rec.PlacedNs), t.SubmittedUnixMs)
	}
	for usage := range s.calendar().unchargedUsage(rec, allocation) {
		t.GpuMs += usage.GpuMs
	}
	// Each attempt is a restart, except for the first attempt and those that follow a requeue.
	otherAttempts := 1 + rec.Requeues + rec.AskedRequeues
	t.Restarts = max(rec.Attempt, otherAttempts) - otherAttempts
	t.Gpus = max(t.Gpus, uint32(allocation.GPUs))
	return t
}

// totalsWithHosts returns the totals of a living world up to now, with its hosts and its account.
func (s *State) totalsWithHosts(w *world) *musterv1.Totals {
	t := s.totalsOf(w.rec, w.allocation)
	t.Account = timeAccount(w.rec, s.core.ClockNs)
	w.places.Scan(func(_ uint32, p *musterv1.PlaceRecord) bool {
		addHostName(t, s.hostAt(p.Host).name)
		return !t.MoreHosts
	})
	return t
}

// maxHostBytes bounds the names in Totals.hosts.
const maxHostBytes = 2048

// addHostName adds a name to the sorted hosts of t. If the name does not fit, addHostName sets
// t.MoreHosts, and adds no further names from then on.
func addHostName(t *musterv1.Totals, name string) {
	i, found := slices.BinarySearch(t.Hosts, name)
	if found || t.MoreHosts {
		return
	}
	if hostBytes(t.Hosts)+hostBytes([]string{name}) > maxHostBytes {
		t.MoreHosts = true
		return
	}
	t.Hosts = slices.Insert(t.Hosts, i, name)
}

// hostBytes returns an upper bound of the encoded size of names.
func hostBytes(names []string) (n int) {
	for _, name := range names {
		n += len(name) + 3 // one byte for the tag, and at most two for the length
	}
	return n
}

// keepUsageOfRun adds a run that has ended to the totals of its world: its CPU time, and its peak
// memory if that is the greatest. The exit also has those numbers, but the next attempt replaces
// the exit.
func (s *State) keepUsageOfRun(w *world, usage *musterv1.RankUsage) {
	isNewPeak := s.follows(jobsLeaveHistory) && usage.GetPeakMemoryBytes() > w.rec.Totals.GetPeakMemoryBytes()
	billsCPU := hasBill(w.rec) && usage.GetCpuNs() > 0
	if !isNewPeak && !billsCPU {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		if isNewPeak {
			rec.Totals = s.totalsOf(rec, Room{})
			rec.Totals.PeakMemoryBytes = usage.PeakMemoryBytes
		}
		if billsCPU {
			addAttempt(rec.Totals.Bill, &musterv1.Bill_Attempt{Number: rec.Attempt, UsedCpuMs: usage.CpuNs / uint64(millisecond)})
		}
	})
}

// keepRunTime adds the time that a world has run to its totals, since a requeue is about to reset
// that time. The caller stores rec.
func (s *State) keepRunTime(rec *musterv1.WorldRecord) {
	rec.Totals = s.totalsOf(rec, Room{})
	rec.Totals.EarlierRanNs += TimeUsed(rec, s.core.ClockNs)
	markRequeued(rec.Totals.Bill)
}

// runTime returns how long a world has run, over all its requeues.
func (s *State) runTime(rec *musterv1.WorldRecord) int64 {
	return rec.Totals.GetEarlierRanNs() + TimeUsed(rec, s.core.ClockNs)
}

// closeTotals returns the final totals of a world that ends now. If the world is part of a job,
// closeTotals also adds them to the stored totals of that job.
func (s *State) closeTotals(w *world, run *musterv1.LatestRun) *musterv1.Totals {
	if !s.follows(jobsLeaveHistory) {
		return nil
	}
	t := s.totalsWithHosts(w)
	t.LatestRun = run
	s.bookBill(t, w)
	t.BilledNs = 0
	// The host of the first cause belongs in the list, although the world may have lost it.
	if machine := w.rec.FirstCause.GetMachine(); machine != "" {
		addHostName(t, machine)
	}
	if r, _ := s.roleOf(w.rec); r != nil {
		sum := r.job.totals()
		sum.LatestRun = run
		r.job.addTotals(sum, t, s.runTime(w.rec))
		r.addBill(sum.Bill, t)
		s.keepGreatestGrant(r, sum.Bill)
		s.updateJob(r.job, func(rec *musterv1.JobRecord) { rec.Totals = sum })
	}
	return t
}

// totals returns a copy of the totals of the ended worlds of j. For a job without stored totals, it
// estimates the submission from the last change of the status.
func (j *job) totals() *musterv1.Totals {
	if j.rec.Totals == nil {
		return &musterv1.Totals{SubmittedUnixMs: j.rec.Condition.SinceUnixMs}
	}
	return proto.CloneOf(j.rec.Totals)
}

// addTotals adds the totals t of a world of j to sum. ranNs is the run time of that world.
func (j *job) addTotals(sum, t *musterv1.Totals, ranNs int64) {
	sum.SubmittedUnixMs = min(sum.SubmittedUnixMs, t.SubmittedUnixMs)
	isEarliestStart := sum.StartedUnixMs == 0 || t.StartedUnixMs < sum.StartedUnixMs
	if t.StartedUnixMs != 0 && isEarliestStart {
		sum.StartedUnixMs = t.StartedUnixMs
	}
	sum.GpuMs += t.GpuMs
	sum.Account = addAccounts(sum.Account, t.Account)
	sum.PeakMemoryBytes = max(sum.PeakMemoryBytes, t.PeakMemoryBytes)
	if j.isArray() {
		sum.Restarts += t.Restarts
	} else {
		// After a restart of the job, a new world continues the attempts and the run time of the
		// previous one. A sum would count those twice.
		sum.Restarts = max(sum.Restarts, t.Restarts)
		sum.EarlierRanNs = max(sum.EarlierRanNs, ranNs)
	}
	for _, name := range t.Hosts {
		addHostName(sum, name)
	}
	sum.MoreHosts = sum.MoreHosts || t.MoreHosts
}

// reopenTotals keeps the time between the end of an array and its retry from counting as run time.
// The caller stores rec.
func (s *State) reopenTotals(rec *musterv1.JobRecord) {
	if rec.Ended != 0 && rec.Totals.GetStartedUnixMs() != 0 {
		rec.Totals.IdleMs += s.entry.wallMs - rec.Condition.SinceUnixMs
	}
}

// fitsTotals reports whether totals, which may be nil, are within their bounds. It bounds no
// number, so totals that fit still do when their numbers have grown.
func fitsTotals(t *musterv1.Totals) bool {
	return hostBytes(t.GetHosts()) <= maxHostBytes &&
		fits(t.GetAccount(), 0) &&
		proto.Size(t.GetLatestRun()) <= maxRunBytes &&
		len(t.GetSubmitter()) <= maxSubmitter &&
		fitsBill(t.GetBill()) &&
		len(t.ProtoReflect().GetUnknown()) <= MaxName
}
