package fsm

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A job with one world takes over the changes to that world.
//
// A dependency turns a world into a job with one replica, and its user still sees one program. But
// `again` repeats the spec of the job, and not that of the world. So the requests that change the
// world also store their change in the role:
//
//	a new program, or new variables   keepProgramInJob
//	added labels                      keepLabelsInJob
//	a time limit, unless it is a      keepTimeLimitInJob
//	grant (rules_job_terms.go)
//
// A priority is set for the job anyway. In an array, or a job with several replicas, a change
// applies to one world only: the others may have different changes, or none.
//
// The script is testdata/again_updates.txt.

// jobThatKeepsChanges returns the job of w if w is its only world, and otherwise nil.
func (s *State) jobThatKeepsChanges(w *world) *job {
	if w == nil || !s.follows(againKeepsUpdates) {
		return nil
	}
	if r, _ := s.roleOf(w.rec); r != nil && r.job.hasOneWorld() {
		return r.job
	}
	return nil
}

// changeOnlyRole changes the role of a job with one world. It refuses a change with which the job
// could not be submitted, so the caller must not have written anything yet.
func (s *State) changeOnlyRole(j *job, change func(*musterv1.RoleSpec)) *musterv1.Outcome {
	spec := proto.CloneOf(j.rec.Spec)
	change(spec.Roles[0])
	if refusal := ValidateJob(spec); refusal != nil {
		return refuse(refusal.Reason, "cannot update job %s: %s", j.name(), refusal.Message)
	}
	if proto.Size(spec) > maxJobSpec {
		return refuse(musterv1.Reason_REASON_FULL,
			"cannot update job %s: its spec would be too large; submit a shorter one", j.name())
	}
	s.updateJob(j, func(rec *musterv1.JobRecord) { rec.Spec = spec })
	return nil
}

// keepProgramInJob gives the job of w the program that w is about to get, or refuses that program.
func (s *State) keepProgramInJob(w *world, exec *musterv1.Exec) *musterv1.Outcome {
	j := s.jobThatKeepsChanges(w)
	if j == nil {
		return nil
	}
	// New ciphertexts are bound to the name of the world, and not to that of the job. The world's
	// copies say so too, because resealJob only replaces equal ones together.
	for _, v := range exec.Secrets {
		v.SealedFor = cmp.Or(v.SealedFor, w.rec.World)
	}
	return s.changeOnlyRole(j, func(role *musterv1.RoleSpec) { role.World.Exec = proto.CloneOf(exec) })
}

// keepLabelsInJob gives the job of w the labels that w is about to get, or refuses those labels. w
// may be nil.
func (s *State) keepLabelsInJob(w *world, labels []*musterv1.Label) *musterv1.Outcome {
	j := s.jobThatKeepsChanges(w)
	if j == nil || len(labels) == len(w.rec.Labels) {
		return nil
	}
	return s.changeOnlyRole(j, func(role *musterv1.RoleSpec) { role.Labels = labels })
}

// keepTimeLimitInJob is noteChoice for the time limit of the world of a job. The spec of the role
// has the owner's choice, since a grant only reaches the world. The few bytes that the spec may
// gain fit between maxJobSpec and MaxRequest.
func (s *State) keepTimeLimitInJob(w *world, choose func(*musterv1.WorldRecord_Submitted)) {
	j := s.jobThatKeepsChanges(w)
	if j == nil || s.isGrant(w.rec) {
		return
	}
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		if len(rec.SubmittedLimits) > 0 { // See rules_job_time_limit.go.
			choose(rec.SubmittedLimits[0])
			return
		}
		spec := rec.Spec.Roles[0].World
		chosen := submittedOf(&musterv1.WorldRecord{Spec: spec})
		choose(chosen)
		setChosenLimit(spec, chosen)
	})
}
