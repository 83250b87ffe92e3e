package fsm

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Callers have the same rights to a job as to a world. In addition, the pass of a replica reads its
// job and the other living worlds of that job.

// seesJob reports whether the caller may read a generation of a job.
func (r Rights) seesJob(team string, generation uint64) bool {
	if r.is(musterv1.Caller_KIND_PASS) {
		return r.job == generation
	}
	return (r.has(roleReader) || r.Role == roleProc) && r.covers(team) && r.World == ""
}

// visibleJob returns a job that the caller may read; nil if there is none. Generation 0 means any.
func (s *State) visibleJob(r Rights, name string, generation uint64) *job {
	j := s.job(name)
	if j == nil || generation != 0 && generation != j.rec.Generation || !r.seesJob(j.rec.Team, j.rec.Generation) {
		return nil
	}
	return j
}

// isInJobOfPass reports whether the caller is a pass, and a living world belongs to its job.
func (s *State) isInJobOfPass(r Rights, generation uint64) bool {
	if r.job == 0 {
		return false
	}
	w := s.byGeneration[generation]
	return w != nil && w.rec.Replica.GetGeneration() == r.job
}

// asWorld returns what the rules about owners read of a world, for a job.
func (j *job) asWorld() *musterv1.WorldRecord {
	return &musterv1.WorldRecord{
		World: j.name(), Team: j.rec.Team, Owner: j.rec.Owner, UnixUser: j.rec.UnixUser, OwnerSerial: j.rec.OwnerSerial,
		Spec: &musterv1.WorldSpec{Environment: j.rec.Spec.Environment, Private: j.isPrivate()},
	}
}

// aboutJob rewords a refusal of those rules, which may be nil.
func aboutJob(refusal *musterv1.Refusal) *musterv1.Refusal {
	if refusal != nil {
		refusal.Message = strings.Replace(refusal.Message, " world ", " job ", 1)
	}
	return refusal
}

func (s *State) permitSubmitJob(r Rights, q *musterv1.SubmitJobRequest) *musterv1.Refusal {
	name := s.requestedJobName(q)
	if !r.has(roleUser) {
		return r.need(false, "submit job "+name, s.leastCreator())
	}
	if !s.coversName(r, name) {
		return nameTaken("submit job", name)
	}
	if j := s.job(name); j != nil && !r.mayChange(j.asWorld()) {
		return notAllowed("cannot submit job %s: the name belongs to %s; choose another name", name, cmp.Or(j.rec.Owner, "an operator"))
	}
	if j := s.job(name); j != nil && !j.hasEnded() && r.PermitPrivate("submit", j.asWorld()) != nil { // as in permitName
		return privateName("submit job", j.asWorld())
	}
	return r.permitPriorities(q.GetSpec())
}

func (r Rights) permitPriorities(spec *musterv1.JobSpec) *musterv1.Refusal {
	isUrgent := slices.ContainsFunc(spec.GetRoles(), func(role *musterv1.RoleSpec) bool { return role.GetWorld().GetPriority() > 0 })
	return r.need(!isUrgent || r.IsAdmin(), "set a priority above 0", roleOperator)
}

func (s *State) permitChangeJob(r Rights, q *musterv1.ChangeJobRequest) *musterv1.Refusal {
	j := s.job(q.GetJob())
	switch {
	case !r.has(roleUser):
		return r.need(false, "change job "+q.GetJob(), roleOperator)
	case j == nil:
		return nil
	case !r.seesJob(j.rec.Team, j.rec.Generation):
		return refuseNoJob(q.GetJob()).GetRefusal()
	case q.GetRetry() != nil || q.GetAgain() != nil: // as for a world that runs again
		return aboutJob(cmp.Or(r.permitOwn("retry", j.asWorld()), r.permitActAs("retry", j.asWorld())))
	}
	return aboutJob(r.permitOwn("change", j.asWorld()))
}

// resealJob replaces a ciphertext in a job and in its worlds. The job may have created some of
// those after the leader listed the ciphertexts.
func (s *State) resealJob(q *musterv1.Reseal) {
	j := s.job(q.World)
	if j == nil || proto.Size(q.After) != proto.Size(q.Before) {
		return
	}
	index := func(spec *musterv1.WorldSpec) int {
		return slices.IndexFunc(spec.GetExec().GetSecrets(), func(v *musterv1.SecretVariable) bool { return proto.Equal(v, q.Before) })
	}
	for _, r := range j.roles {
		if i := index(r.spec().World); i >= 0 {
			s.updateJob(j, func(rec *musterv1.JobRecord) { rec.Spec.Roles[r.index].World.Exec.Secrets[i] = q.After })
		}
	}
	recs := slices.Clone(s.ended)
	for _, w := range j.worlds() {
		recs = append(recs, w.rec)
	}
	for _, w := range recs {
		if i := index(w.Spec); i >= 0 && w.Replica.GetGeneration() == j.rec.Generation {
			s.updateRecord(w.Generation, func(rec *musterv1.WorldRecord) { rec.Spec.Exec.Secrets[i] = q.After })
		}
	}
}
