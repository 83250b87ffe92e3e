package fsm

import (
	"strconv"
	"strings"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Jobs and worlds share one namespace. A job holds its own name and those of all worlds that it can
// have, also after a scale or a retry. It holds them as long as its record exists, so it never
// finds a name taken.

// cutNumber divides a name as ReplicaName has joined it; ok is false if it has another form.
func cutNumber(name string) (stem string, number uint32, ok bool) {
	i := strings.LastIndexByte(name, '-')
	n, err := strconv.ParseUint(name[i+1:], 10, 32)
	if i < 0 || err != nil || strconv.FormatUint(n, 10) != name[i+1:] {
		return "", 0, false
	}
	return name[:i], uint32(n), true
}

// jobWithName returns the job that holds a name; nil if none does.
func (s *State) jobWithName(name string) *job {
	if j := s.job(name); j != nil || len(s.jobs.byStem) == 0 {
		return j
	}
	if p, ok := s.partWithName(name); ok {
		return p.role.job
	}
	return nil
}

// refuseNameOfJob refuses to create a world with a name that a job holds.
func (s *State) refuseNameOfJob(name string) *musterv1.Outcome {
	j := s.jobWithName(name)
	if j == nil {
		return nil
	}
	remedy := "choose another name"
	switch {
	case j.isArray() && name != j.name():
		remedy = "run failed tasks again with `muster job retry`, or choose another name"
	case j.hasEnded():
		remedy = "delete that job, or choose another name"
	}
	return refuseField(musterv1.Reason_REASON_ALREADY_EXISTS, "world", "cannot create world %s: the name belongs to job %s; %s",
		name, j.name(), remedy)
}

// checkJobNames refuses a new job if a name that it would hold is taken. replaced is the ended job
// of its name, and may be nil.
func (s *State) checkJobNames(spec *musterv1.JobSpec, replaced *job, replaceEnded bool) *musterv1.Outcome {
	name, what := s.takenName(spec, replaced, replaceEnded)
	if name == "" {
		return nil
	}
	if !s.coversName(s.entry.rights, name) {
		what = "another team"
	}
	return refuseField(musterv1.Reason_REASON_ALREADY_EXISTS, "spec.job",
		"cannot submit job %s: it needs the name %s, which belongs to %s; choose another name", spec.Job, name, what)
}

// takenName returns a name that a new job needs, and what has it; empty if all are free.
func (s *State) takenName(spec *musterv1.JobSpec, replaced *job, replaceEnded bool) (name, what string) {
	if other := s.jobWithName(spec.Job); other != nil && other != replaced {
		return spec.Job, "job " + other.name()
	}
	if s.latestRecord(spec.Job) != nil {
		return spec.Job, "a world until that is deleted"
	}
	stems := map[string]bool{}
	for _, role := range spec.Roles {
		stems[stemOf(spec, role)] = true
	}
	needs := func(name string) bool {
		stem, number, ok := cutNumber(name)
		if !ok || !stems[stem] || spec.Array == nil {
			return ok && stems[stem] && number < MaxReplicas
		}
		_, isTask := positionOfTask(spec.Array, number)
		return isTask
	}
	r := s.entry.rights
	for _, rec := range s.ended {
		if needs(rec.World) && (!replaceEnded || !r.covers(rec.Team) || !r.mayChange(rec)) {
			return rec.World, "an ended world until that is deleted or replaced"
		}
	}
	for _, role := range spec.Roles {
		stem := stemOf(spec, role)
		if other := s.jobs.byStem[stem]; other != nil && other.job != replaced {
			return ReplicaName(other.job.rec.Spec, other.spec(), other.numberAt(0)), "job " + other.job.name()
		}
		if name, what := s.takenWithPrefix(stem+"-", needs); name != "" {
			return name, what
		}
	}
	return "", ""
}

// takenWithPrefix returns a needed name of a living world, a job or a Detached member.
func (s *State) takenWithPrefix(prefix string, needs func(name string) bool) (found, what string) {
	visit := func(name, holder string) (more bool) {
		if needs(name) {
			found, what = name, holder
		}
		return found == "" && strings.HasPrefix(name, prefix)
	}
	s.names.Ascend(prefix, func(name string) bool { return visit(name, "a world") })
	s.jobs.byName.Ascend(prefix, func(name string, _ *job) bool { return visit(name, "a job") })
	for from, more := prefix, true; more; { // one visit for each name, however many ranks it has
		more = false
		s.inOrder.Ascend(id.Worker(from, 0), func(m id.Seat) bool {
			from, more = m.World+"\x00", visit(m.World, "a Detached member")
			return false
		})
	}
	return found, what
}

// requestedJobName returns the name of the job that a request is about.
func (s *State) requestedJobName(q *musterv1.SubmitJobRequest) string {
	return s.requestedName(&musterv1.UpsertWorldRequest{
		Spec: &musterv1.WorldSpec{World: q.GetSpec().GetJob()}, Numbered: q.GetNumbered(), AfterNumber: q.AfterNumber,
	})
}
