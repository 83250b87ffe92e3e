package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A SetTimeLimitRequest with include_waiting also reaches what has no world yet:
//
//	a task                  It gets its world now (createTasksEarly), and that world gets the limit.
//	an array                Its future tasks get the limit, and so do its worlds without hosts.
//	a job of roles          The same, but it is refused if nothing of it waits.
//
// Only the leader knows whether more time for a running world would delay a reservation. So each
// running world needs a request of its own.
//
// The spec of the job has the new limit. A grant lasts for one run (rules_job_terms.go), so the job
// also stores its owner's choice for `again`.
//
// See jobs_time_limit.txt in testdata.

// applyWaitingTimeLimit applies a request whose name is not that of a living world. It returns a
// refusal, or nil.
func (s *State) applyWaitingTimeLimit(q *musterv1.SetTimeLimitRequest) *musterv1.Outcome {
	selected, refusal := s.selectToDefer(q.World, q.Generation, nil)
	if refusal != nil {
		return refusal
	}
	j, limit := selected.job, q.TimeLimitNs
	for _, r := range j.roles {
		next, _ := s.upsertOfRole(s.termsOf(j), j.rec.Spec, r.spec())
		if out := s.checkNewTimeLimit(j.rec.Team, next.Spec, limit); out != nil {
			return out
		}
	}
	hasHosts := func(w *world) bool { return w.places.Len() > 0 }
	waits := func(counts *musterv1.RoleView) bool { return counts.Waiting > 0 }
	i := slices.IndexFunc(selected.worlds, hasHosts)
	if i >= 0 && !j.isArray() && !slices.ContainsFunc(j.view().Roles, waits) {
		return refuse(musterv1.Reason_REASON_CONTRADICTS,
			"cannot change the time limit of job %s as a whole: it has hosts; name its replicas, such as %s",
			j.name(), selected.worlds[i].rec.World)
	}
	if selected.isWhole {
		s.changeTimeLimitOfJob(j, limit)
	} else {
		selected.worlds, refusal = s.createTasksEarly(j, selected.unborn)
	}
	for _, w := range selected.worlds {
		if !hasHosts(w) && w.rec.End == nil && w.rec.Spec.TimeLimitNs != limit {
			s.changeTimeLimit(w, limit, TimeUsed(w.rec, s.core.ClockNs))
		}
	}
	return refusal
}

// changeTimeLimitOfJob gives the future worlds of j a time limit, or with 0 none.
func (s *State) changeTimeLimitOfJob(j *job, limit int64) {
	var submitted []*musterv1.WorldRecord_Submitted
	for _, r := range j.roles {
		chosen := proto.CloneOf(r.submittedLimit())
		if !s.isGrant(j.asWorld()) {
			s.chooseTimeLimit(j.rec.Team, r.spec().World, limit)(chosen)
		}
		submitted = append(submitted, chosen)
	}
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		rec.SubmittedLimits = submitted
		if rec.Terms != nil && limit == 0 { // The default would fill the gap.
			rec.Terms.TimeLimitNs = 0
		}
		for i, role := range rec.Spec.Roles {
			setTimeLimit(role.World, limit)
			if past := rec.Roles[i].Past; past != nil {
				past.TimeLimitNs = limit
			}
		}
	})
	s.emitJob(j, 0, "for all that waits, "+describeTimeLimit(limit))
}

// submittedLimit returns the owner's choice of the time limit of r, and of its options.
func (r *role) submittedLimit() *musterv1.WorldRecord_Submitted {
	if limits := r.job.rec.SubmittedLimits; len(limits) > 0 {
		return limits[r.index]
	}
	chosen := submittedOf(&musterv1.WorldRecord{Spec: r.spec().World})
	chosen.Priority = 0
	return chosen
}

// setChosenLimit writes the owner's choice of a time limit to a spec.
func setChosenLimit(spec *musterv1.WorldSpec, chosen *musterv1.WorldRecord_Submitted) {
	spec.TimeLimitNs = chosen.TimeLimitNs
	spec.Warn = chosen.Warn
	spec.RequeueAtLimit = chosen.RequeueAtLimit
}

// fitsSubmittedLimits reports whether a job has no choices of time limits, or one for each role.
func fitsSubmittedLimits(rec *musterv1.JobRecord) bool {
	isTooLarge := func(chosen *musterv1.WorldRecord_Submitted) bool { return !fits(chosen, 0) }
	n := len(rec.SubmittedLimits)
	return (n == 0 || n == len(rec.Spec.Roles)) && !slices.ContainsFunc(rec.SubmittedLimits, isTooLarge)
}
