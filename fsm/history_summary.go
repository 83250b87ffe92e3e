package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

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
