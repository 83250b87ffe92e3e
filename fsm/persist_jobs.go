package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// frozenJobs has the records of all jobs, in the order of a file.
type frozenJobs struct {
	jobs  []*musterv1.JobRecord
	parts []*musterv1.JobOutcomes
	past  *btree.BTreeG[*pastJob]
}

func (s *State) freezeJobs() (f frozenJobs) {
	f.past = s.history.byEnd.Copy()
	for _, j := range s.jobs.byName.Values() {
		f.jobs = append(f.jobs, j.rec)
		for _, r := range j.roles {
			f.parts = append(f.parts, r.parts.Values()...)
		}
	}
	return f
}

func (f frozenJobs) write(w *fileWriter) {
	for _, rec := range f.jobs {
		w.record(&musterv1.Record{Body: &musterv1.Record_Job{Job: rec}})
	}
	for _, part := range f.parts {
		w.record(&musterv1.Record{Body: &musterv1.Record_JobOutcomes{JobOutcomes: part}})
	}
	for p := range f.past.Scan {
		w.record(p.record())
	}
}

// loadJob adds a record of a file. The environments precede it, and have counted only worlds.
func (s *State) loadJob(rec *musterv1.JobRecord) error {
	if err := s.checkJobRecord(rec); err != nil {
		return fmt.Errorf("%w: job %.80q: %w", ErrStateFile, rec.Spec.GetJob(), err)
	}
	for _, role := range rec.Spec.Roles {
		if s.jobs.byStem[stemOf(rec.Spec, role)] != nil {
			return fmt.Errorf("%w: two jobs have worlds with the same names", ErrStateFile)
		}
	}
	if e, known := s.environments.Get(string(rec.Spec.Environment.GetId())); known {
		s.putEnvironment(environment{e.rec, e.uses + 1}, false)
	}
	s.addJob(rec)
	return nil
}

// checkJobRecord checks the record of a living or ended job by itself.
func (s *State) checkJobRecord(rec *musterv1.JobRecord) error {
	if refusal := ValidateJob(rec.Spec); refusal != nil {
		return fmt.Errorf("%s: %s", refusal.Field, refusal.Message)
	}
	cause := rec.FirstCause
	ok := s.follows(runsJobs) && rec.Condition != nil && len(rec.Roles) == len(rec.Spec.Roles) && proto.Size(rec.Spec) <= MaxRequest &&
		rec.Generation != 0 && rec.Generation <= s.core.Generation && s.areDrawn(rec.Ended, cause.GetNumber()) &&
		s.arePast(rec.Condition.SinceNs, cause.GetAtNs()) && isFinal(rec.Condition.Status) == (rec.Ended != 0) &&
		(rec.End == nil || isFinal(rec.End.Status)) && fits(rec.Condition, maxText) && fits(rec.End, maxText) &&
		fits(cause, MaxName+2*maxText+maxLines) && (rec.UnixUser == "" || IsUnixUser(rec.UnixUser)) &&
		len(rec.LogFileNote) <= maxText &&
		max(len(rec.Team), len(rec.Owner), len(rec.FailedWorld), len(rec.ProtoReflect().GetUnknown())) <= MaxName
	for i, a := range rec.Awaited {
		ok = ok && fits(a, 0) && int(a.Index) < len(rec.Spec.After) && (i == 0 || rec.Awaited[i-1].Index < a.Index) &&
			!slices.ContainsFunc(rec.Awaited[:i], func(other *musterv1.JobRecord_Awaited) bool { return isSameWhole(a, other) })
	}
	for i, role := range rec.Spec.Roles {
		ok = ok && fits(rec.Roles[i], MaxName+proto.Size(rec.Roles[i].Past)) &&
			fitLabels(role.Labels) && ValidateShape(role.World.Shape) == nil &&
			s.hasArchiveOf(&musterv1.WorldRecord{Team: rec.Team, Spec: role.World})
	}
	if !ok || !s.fitsRestarts(rec) || !fitsTaskHosts(rec.TaskHosts) || !fitsTotals(rec.Totals) {
		return errBounds
	}
	return nil
}

// fitsRestarts checks the parts of a job's record that concern its restarts.
func (s *State) fitsRestarts(rec *musterv1.JobRecord) bool {
	isSpan := func(ns, most int64) bool { return ns >= 0 && ns <= most }
	ok := rec.Rules <= s.core.MachineVersion && len(rec.Failures) <= maxEarlierCauses && s.fitsGPUTrouble(rec.GpuStrikes, nil)
	if e := rec.Episode; e != nil {
		ok = ok && fits(e, 0) && int(e.Role) < len(rec.Roles) && isSpan(e.PauseNs, 2*maxTimeout) && rec.FirstCause != nil
	}
	for _, f := range rec.Failures {
		ok = ok && f.Cause != nil && fits(f, 2*MaxName+2*maxText) && s.arePast(f.Cause.AtNs) && s.areDrawn(f.Cause.Number)
	}
	for _, r := range rec.Roles {
		p := r.Past
		ok = ok && proto.Size(p) <= 128+20*maxCountedOfJob/len(rec.Roles) && s.areDrawn(p.GetWarned()) &&
			isSpan(p.GetRanNs(), maxClock) && isSpan(p.GetPauseNs(), maxTimeout) && isSpan(p.GetTimeLimitNs(), year)
		for _, c := range p.GetCounted() {
			ok = ok && s.arePast(c.AtNs)
		}
	}
	return ok
}

func (s *State) loadJobOutcomes(part *musterv1.JobOutcomes) error {
	j, n := s.job(part.Job), len(part.Outcomes)/outcomeBytes
	ok := j != nil && int(part.Role) < len(j.roles) && part.First%partOutcomes == 0 && len(part.ProtoReflect().GetUnknown()) == 0 &&
		n > 0 && n <= partOutcomes && len(part.Outcomes) == n*outcomeBytes && part.Outcomes[(n-1)*outcomeBytes] != noOutcome &&
		uint64(part.First)+uint64(n) <= uint64(j.roles[part.Role].size)
	for i := 0; ok && i < n; i++ {
		ok = part.Outcomes[i*outcomeBytes] <= outcomeExited
	}
	if !ok {
		return fmt.Errorf("%w: the outcomes of job %.80q: %w", ErrStateFile, part.Job, errBounds)
	}
	s.putPart(j.roles[part.Role], part.First, part.Outcomes)
	return nil
}

// linkJobs derives the indexes of jobs, once all records are loaded.
func (s *State) linkJobs() {
	for _, j := range s.jobs.byName.Values() {
		if j.hasEnded() {
			s.jobs.addEnded(j)
		} else {
			s.addDependent(j)
		}
	}
	slices.SortStableFunc(s.jobs.ended, func(a, b *job) int { return cmp.Compare(a.rec.Ended, b.rec.Ended) })
	for _, w := range s.worldsFrom("") {
		if r, position := s.roleOf(w.rec); r != nil {
			r.link(position, w)
		}
	}
}

// checkJobs checks that jobs and worlds agree, and that no job waits in vain.
func (s *State) checkJobs() error {
	for name, w := range s.worldsFrom("") {
		if !s.agreesWithJob(w) {
			return fmt.Errorf("world %s and the job that holds its name contradict each other", name)
		}
	}
	living, claimed := map[uint64]bool{}, claim{}
	for _, j := range s.jobs.byName.Values() {
		living[j.rec.Generation], claimed = !j.hasEnded(), claimed.plus(claimOf(j.rec), +1)
	}
	if len(living) != s.jobs.byName.Len() || claimed != s.jobs.claimed {
		return fmt.Errorf("%d jobs have %d generations and claim %+v, counted %+v", s.jobs.byName.Len(), len(living), claimed, s.jobs.claimed)
	}
	for _, j := range s.jobs.byName.Values() {
		waitsInVain := slices.ContainsFunc(j.rec.Awaited, func(a *musterv1.JobRecord_Awaited) bool {
			return !living[a.Generation] && s.byGeneration[a.Generation] == nil || s.awaitsLostPart(j, a)
		})
		if isBusy := j.hasWorlds() != (len(j.rec.Awaited) > 0); !j.hasEnded() && (waitsInVain || !isBusy) {
			return fmt.Errorf("job %s is %s, but must either have worlds or wait for a living one", j.name(), StatusName(j.rec.Condition.Status))
		}
	}
	return nil
}

// agreesWithJob reports whether a living world is what its job takes it for, or has no job.
func (s *State) agreesWithJob(w *world) bool {
	r, position := s.roleOf(w.rec)
	if r == nil {
		return w.rec.Replica == nil && !w.rec.AwaitsRoles && w.rec.Regrouping == 0 && s.jobWithName(w.rec.World) == nil
	}
	j := r.job
	linked, _ := r.worlds.Get(position)
	isWanted := position < r.size && r.outcomeAt(position).kind == noOutcome && !j.isEnding() && !j.isRestarting()
	return linked == w && !j.hasEnded() && w.rec.Team == j.rec.Team && w.rec.Spec.GetExec() != nil && (position < r.size || w.rec.Dismissed) &&
		w.rec.World == ReplicaName(j.rec.Spec, r.spec(), w.rec.Replica.Number) && (isWanted || w.rec.End != nil) &&
		r.queued.Contains(position) == (w.places.Len() == 0 && len(w.vacant) > 0)
}
