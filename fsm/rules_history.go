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

// The history gets the summary of a job when the state forgets the job itself. So each job is in
// one place, and an array that can still be retried has no record yet. Records hold no names: a new
// job may take them.

const (
	// defaultHistoryNs applies while the setting history is unset, as after an upgrade.
	defaultHistoryNs = 90 * day
	// MaxHistory bounds the records of the history.
	MaxHistory = 200_000
	// maxExpired is how many records one entry drops for their age. Readers skip the others.
	maxExpired = 256
	// maxPastVisits bounds the records that a search by name or number visits.
	maxPastVisits = 4096

	// These bound the texts of a record, in bytes. The command also gets what the others leave.
	maxPastReason, maxPastHosts, maxPastLabels, maxPastTexts = 160, 48, 112, 400
	// maxPastBytes bounds a whole summary, with the longest names and numbers.
	maxPastBytes = maxPastTexts + 3*MaxName + 256
)

// isSubmitted reports whether a world is a job of its own.
func isSubmitted(rec *musterv1.WorldRecord) bool { return rec.Spec != nil && rec.Replica == nil }

// keepsHistoryOf reports whether an ended job is recent enough for the history.
func (s *State) keepsHistoryOf(h jobHead) bool {
	return s.follows(jobsLeaveHistory) && s.core.ClockNs-h.endedNs < cmp.Or(s.core.Settings.GetHistoryNs(), defaultHistoryNs)
}

// recordWorld adds an ended world to the history, unless it is part of a job.
func (s *State) recordWorld(rec *musterv1.WorldRecord, deleted bool) {
	if h := headOfWorld(rec); isSubmitted(rec) && s.keepsHistoryOf(h) {
		s.putPast(h, s.summarizeWorld(rec), rec, deleted)
	}
}

// recordJob adds an ended job to the history.
func (s *State) recordJob(j *job, deleted bool) {
	if s.keepsHistoryOf(j.head()) {
		s.putPast(j.head(), s.summarizeJob(j), j.asWorld(), deleted)
	}
}

// shorten cuts a summary to the size of a record. It keeps or omits each label as a whole, since a
// cut value would match the wrong selections.
func shorten(v *musterv1.JobSummary) {
	labels, size := v.Labels, 0
	v.Labels, v.Reason, v.Hosts = nil, cutText(v.Reason, maxPastReason), cutText(v.Hosts, maxPastHosts)
	for _, l := range labels {
		if grown := size + proto.Size(l) + 2; grown <= maxPastLabels {
			v.Labels, size = append(v.Labels, l), grown
		}
	}
	v.Command = cutText(v.Command, maxPastTexts-size-len(v.Reason)-len(v.Hosts))
	v.OnlyHistory, v.LabelsCut = true, len(v.Labels) < len(labels)
}

// dropOldHistory drops some records that are too old. It runs before the commands of an entry.
func (s *State) dropOldHistory() {
	for range maxExpired {
		p, ok := s.history.byEnd.Min()
		if !ok || s.keepsHistoryOf(p.jobHead) {
			return
		}
		s.dropPast(p)
	}
}

// seesPast reports whether a caller may read a record, which may be nil.
func (s *State) seesPast(r Rights, p *pastJob) bool {
	return p != nil && s.keepsHistoryOf(p.jobHead) && r.seesJob(p.team, p.generation)
}

// findPast returns a record that the caller may read, or nil. Generation 0 means the latest,
// unless that was deleted.
func (s *State) findPast(r Rights, name string, generation uint64) *pastJob {
	if p := s.history.byGeneration[generation]; s.seesPast(r, p) && p.name == name {
		return p
	}
	visited := 0
	for p := range s.history.named(name) {
		if visited++; generation != 0 || visited > maxPastVisits {
			break
		}
		if !s.seesPast(r, p) {
			continue
		}
		if p.summary().Deleted {
			break
		}
		return p
	}
	return nil
}

func (p *pastJob) condition() *musterv1.Condition {
	return &musterv1.Condition{Status: p.status, Reason: p.summary().Reason, SinceNs: p.endedNs, SinceUnixMs: p.endedMs}
}

func (s *State) fitsPast(p *pastJob) bool {
	return fitsWorldName(p.name) && len(p.encoded) <= maxPastBytes && isFinal(p.status) && min(p.ended, p.generation) > 0 &&
		s.areDrawn(p.ended, p.generation) && s.arePast(p.endedNs) && (p.private == nil || s.fitsUser(p.asWorld()))
}

// Listings show these summaries, and the history stores them. So those of ended jobs are part of
// the rules.

// Exit codes of jobs whose programs were not at fault.
const (
	ExitHostFault = 93
	ExitTimeLimit = 124
)

// ExitCodeOf returns the exit code for a status and its first cause, which may be nil.
func ExitCodeOf(status musterv1.Status, cause *musterv1.Cause) uint32 {
	switch {
	case !isFinal(status) || status == musterv1.Status_STATUS_COMPLETED:
		return 0
	case cause.GetFault() == musterv1.Cause_FAULT_HOST:
		return ExitHostFault
	case cause.GetFault() == musterv1.Cause_FAULT_TIME_LIMIT:
		return ExitTimeLimit
	}
	return cmp.Or(exitCode(cause.GetExit()), 1)
}

// newSummary fills in the fields that worlds and jobs have in common.
func newSummary(h jobHead, spec *musterv1.WorldSpec, t *musterv1.Totals) *musterv1.JobSummary {
	return &musterv1.JobSummary{
		Job: h.name, Generation: h.generation, Kind: h.kind, Owner: h.owner, Team: h.team, Status: h.status, EndedUnixMs: h.endedMs,
		Command: printCommand(spec.GetExec()), TimeLimitNs: spec.GetTimeLimitNs(), Hosts: foldHosts(t), Restarts: t.Restarts,
		SubmittedUnixMs: t.SubmittedUnixMs, StartedUnixMs: t.StartedUnixMs, GpuSeconds: t.GpuMs / 1000, PeakMemoryBytes: t.PeakMemoryBytes,
		Private: spec.GetPrivate(),
	}
}

// summarizeWorld describes a living or ended world.
func (s *State) summarizeWorld(rec *musterv1.WorldRecord) (v *musterv1.JobSummary) {
	if w := s.byGeneration[rec.Generation]; w != nil {
		v = newSummary(headOfWorld(rec), rec.Spec, s.totalsWithHosts(w))
		v.Gpus, v.Ranks = uint32(w.held.GPUs), w.joined
	} else {
		v = newSummary(headOfWorld(rec), rec.Spec, s.totalsOf(rec, Room{}))
	}
	ranks, gpus := sizeOfSpec(rec.Spec)
	v.Ranks, v.Gpus, v.Labels = cmp.Or(ranks, v.Ranks), cmp.Or(v.Gpus, rec.Totals.GetGpus(), gpus), rec.Labels
	v.RanNs = s.runTime(rec)
	v.Reason, v.ExitCode = rec.Condition.Reason, ExitCodeOf(v.Status, rec.FirstCause)
	if hasFailedOf(rec.Condition, rec.FirstCause) {
		v.Reason = rec.FirstCause.Text
	}
	addStep(v, rec)
	return v
}

// summarizeJob describes a living or ended array or job of roles.
func (s *State) summarizeJob(j *job) *musterv1.JobSummary {
	t, worlds, held, first := j.totals(), j.worlds(), uint32(0), j.roles[0].spec()
	if !j.hasEnded() {
		t.Hosts, t.MoreHosts = nil, false
	}
	for _, w := range worlds {
		j.addTotals(t, s.totalsWithHosts(w), s.runTime(w.rec))
		held += uint32(w.held.GPUs)
	}
	v := newSummary(j.head(), first.World, t)
	v.Labels, v.Reason, v.Restarts = first.Labels, j.rec.Condition.Reason, max(v.Restarts, j.rec.Restarts)
	v.Parts = &musterv1.JobSummary_Parts{}
	for i, r := range j.view().Roles {
		p, role := v.Parts, j.roles[i].spec()
		p.Waiting, p.Running = p.Waiting+r.Waiting, p.Running+r.Running
		p.Completed, p.Failed, p.Stopped = p.Completed+r.Completed, p.Failed+r.Failed, p.Stopped+r.Stopped
		ranks, gpus := sizeOfSpec(role.World)
		v.Ranks, v.Gpus = v.Ranks+ranks*replicasOf(role), v.Gpus+gpus*replicasOf(role)
		v.TimeLimitNs = max(v.TimeLimitNs, role.World.TimeLimitNs)
	}
	for _, w := range worlds { // they may have the limit of the team, or a changed one
		if v.TimeLimitNs = max(v.TimeLimitNs, w.rec.Spec.TimeLimitNs); !j.isArray() {
			addStep(v, w.rec)
		}
	}
	if v.Gpus, v.RanNs = cmp.Or(held, v.Gpus), t.EarlierRanNs; j.isArray() && t.StartedUnixMs != 0 {
		v.RanNs = max(cmp.Or(v.EndedUnixMs, s.core.WallMs)-t.StartedUnixMs-t.IdleMs, 0) * millisecond
	}
	cause := j.rec.FirstCause
	if v.Status != musterv1.Status_STATUS_FAILED { // it has survived that cause
		cause = nil
	}
	if v.ExitCode = ExitCodeOf(v.Status, cause); !j.isArray() && hasFailedOf(j.rec.Condition, cause) {
		v.Reason = j.rec.FailedWorld + ": " + cause.Text
	}
	return v
}

// hasFailedOf reports whether a condition is a failure that quotes a cause, which may be nil.
func hasFailedOf(c *musterv1.Condition, cause *musterv1.Cause) bool {
	return c.Status == musterv1.Status_STATUS_FAILED && cause.GetText() != "" && strings.Contains(c.Reason, cause.Text)
}

func sizeOfSpec(spec *musterv1.WorldSpec) (ranks, gpus uint32) {
	ranks, _ = wanted(spec)
	ranks = max(ranks, spec.GetElastic().GetMinProcs())
	return ranks, ranks * uint32(roomOfRank(spec).GPUs)
}

func addStep(v *musterv1.JobSummary, rec *musterv1.WorldRecord) {
	if step := cmp.Or(rec.Step, rec.EarlierStep); step > v.GetStep() {
		v.Step = &step
	}
}

// printCommand returns the beginning of a program's command line, quoted as for a shell.
func printCommand(exec *musterv1.Exec) string {
	if exec == nil {
		return ""
	}
	quote := func(word string) string {
		if word = cutText(word, maxText); consistsOf(word, "-_./:=,+@%") {
			return word
		}
		return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	line := []byte(quote(exec.Program))
	for i := 0; i < len(exec.Args) && len(line) <= maxText; i++ {
		line = append(append(line, ' '), quote(exec.Args[i])...)
	}
	return cutText(string(line), maxText)
}

// cutText is clipTo with the mark that JobSummary documents.
func cutText(text string, most int) string {
	if len(text) <= most {
		return text
	}
	return strings.TrimSuffix(clipTo(text, most), "…") + "..."
}

// foldHosts joins the names of hosts, and folds consecutive numbers: "gpu[01-03],gpu07".
func foldHosts(t *musterv1.Totals) string {
	stemOf := func(name string) string { return strings.TrimRight(name, "0123456789") }
	names := slices.Clone(t.Hosts)
	slices.SortFunc(names, func(a, b string) int {
		return cmp.Or(cmp.Compare(stemOf(a), stemOf(b)), len(a)-len(b), cmp.Compare(a, b))
	})
	var runs []string
	for len(names) > 0 {
		run, stem, n := names[0], stemOf(names[0]), 1
		digits := run[len(stem):]
		first, err := strconv.ParseUint(digits, 10, 32)
		for err == nil && n < len(names) && names[n] == fmt.Sprintf("%s%0*d", stem, len(digits), first+uint64(n)) {
			n++
		}
		if n > 1 {
			run = fmt.Sprintf("%s[%s-%s]", stem, digits, names[n-1][len(stem):])
		}
		runs, names = append(runs, run), names[n:]
	}
	if t.MoreHosts {
		runs = append(runs, "...")
	}
	return strings.Join(runs, ",")
}

// A world sums up what it has used over all its attempts, and adds that to its job when it ends.
// Records from older rules have no totals, so theirs begin with an estimate.

// maxHostBytes bounds the names in Totals.hosts.
const maxHostBytes = 2048

// newTotals returns the totals of a world or job that is submitted now.
func (s *State) newTotals() *musterv1.Totals {
	if !s.follows(jobsLeaveHistory) {
		return nil
	}
	return &musterv1.Totals{SubmittedUnixMs: s.entry.wallMs}
}

// totalsOf returns a copy of the totals of a world that holds some room, up to now.
func (s *State) totalsOf(rec *musterv1.WorldRecord, held Room) *musterv1.Totals {
	unixMs := func(ns int64) int64 { return rec.Condition.SinceUnixMs + (ns-rec.Condition.SinceNs)/millisecond }
	t := proto.CloneOf(rec.Totals)
	if t == nil {
		t = &musterv1.Totals{SubmittedUnixMs: unixMs(min(rec.AttemptSinceNs, cmp.Or(rec.PlacedNs, maxClock)))}
	}
	if t.StartedUnixMs == 0 && rec.PlacedNs != 0 {
		t.StartedUnixMs = max(unixMs(rec.PlacedNs), t.SubmittedUnixMs)
	}
	for u := range s.calendar().uncharged(rec, held) {
		t.GpuMs += u.GpuMs
	}
	t.Restarts, t.Gpus = max(rec.Attempt, 1+rec.Requeues)-1-rec.Requeues, max(t.Gpus, uint32(held.GPUs))
	return t
}

// totalsWithHosts is totalsOf with the hosts of a living world.
func (s *State) totalsWithHosts(w *world) *musterv1.Totals {
	t := s.totalsOf(w.rec, w.held)
	w.places.Scan(func(_ uint32, p *musterv1.PlaceRecord) bool {
		addHostName(t, s.hostAt(p.Host).name)
		return !t.MoreHosts
	})
	return t
}

func addHostName(t *musterv1.Totals, name string) {
	i, found := slices.BinarySearch(t.Hosts, name)
	if found || t.MoreHosts {
		return
	}
	if t.MoreHosts = hostBytes(t.Hosts)+hostBytes([]string{name}) > maxHostBytes; !t.MoreHosts {
		t.Hosts = slices.Insert(t.Hosts, i, name)
	}
}

// hostBytes returns an upper bound of the encoded size of names.
func hostBytes(names []string) (n int) {
	for _, name := range names {
		n += len(name) + 3
	}
	return n
}

// notePeak keeps the memory of a run that has ended, since the next attempt replaces its exit.
func (s *State) notePeak(w *world, usage *musterv1.RankUsage) {
	if s.follows(jobsLeaveHistory) && usage.GetPeakMemoryBytes() > w.rec.Totals.GetPeakMemoryBytes() {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) {
			rec.Totals = s.totalsOf(rec, Room{})
			rec.Totals.PeakMemoryBytes = usage.PeakMemoryBytes
		})
	}
}

// keepRunTime keeps the time that a world has run, which a requeue is about to reset.
func (s *State) keepRunTime(rec *musterv1.WorldRecord) {
	rec.Totals = s.totalsOf(rec, Room{})
	rec.Totals.EarlierRanNs += TimeUsed(rec, s.core.ClockNs)
}

// runTime returns how long a world has run, over all its requeues.
func (s *State) runTime(rec *musterv1.WorldRecord) int64 {
	return rec.Totals.GetEarlierRanNs() + TimeUsed(rec, s.core.ClockNs)
}

// closeTotals returns the totals of a world that ends now, and adds them to those of its job.
func (s *State) closeTotals(w *world) *musterv1.Totals {
	if !s.follows(jobsLeaveHistory) {
		return nil
	}
	t := s.totalsWithHosts(w)
	if machine := w.rec.FirstCause.GetMachine(); machine != "" { // it may have lost that host
		addHostName(t, machine)
	}
	if r, _ := s.roleOf(w.rec); r != nil {
		sum := r.job.totals()
		r.job.addTotals(sum, t, s.runTime(w.rec))
		s.updateJob(r.job, func(rec *musterv1.JobRecord) { rec.Totals = sum })
	}
	return t
}

// totals returns a copy of the totals of the ended worlds of j.
func (j *job) totals() *musterv1.Totals {
	return cmp.Or(proto.CloneOf(j.rec.Totals), &musterv1.Totals{SubmittedUnixMs: j.rec.Condition.SinceUnixMs})
}

// addTotals adds the totals of a world of j to sum.
func (j *job) addTotals(sum, t *musterv1.Totals, ranNs int64) {
	sum.SubmittedUnixMs = min(sum.SubmittedUnixMs, t.SubmittedUnixMs)
	if t.StartedUnixMs != 0 {
		sum.StartedUnixMs = min(cmp.Or(sum.StartedUnixMs, t.StartedUnixMs), t.StartedUnixMs)
	}
	sum.GpuMs += t.GpuMs
	sum.PeakMemoryBytes = max(sum.PeakMemoryBytes, t.PeakMemoryBytes)
	if j.isArray() {
		sum.Restarts += t.Restarts
	} else { // a replica continues the attempts and the time of the previous one
		sum.Restarts, sum.EarlierRanNs = max(sum.Restarts, t.Restarts), max(sum.EarlierRanNs, ranNs)
	}
	for _, name := range t.Hosts {
		addHostName(sum, name)
	}
	sum.MoreHosts = sum.MoreHosts || t.MoreHosts
}

// reopenTotals keeps the time between the end of an array and its retry from counting as run time.
func (s *State) reopenTotals(rec *musterv1.JobRecord) {
	if rec.Ended != 0 && rec.Totals.GetStartedUnixMs() != 0 {
		rec.Totals.IdleMs += s.entry.wallMs - rec.Condition.SinceUnixMs
	}
}

// fitsTotals checks totals, which may be nil, so that they still fit when they have grown.
func fitsTotals(t *musterv1.Totals) bool {
	return hostBytes(t.GetHosts()) <= maxHostBytes && len(t.ProtoReflect().GetUnknown()) <= MaxName
}
