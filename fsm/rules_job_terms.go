package fsm

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A job keeps the terms on which it was accepted, and `again` repeats what its owner has submitted.
//
// A world gets its defaults once, at its creation. But a job creates its worlds over days. So it
// stores the defaults of its submission, its terms, and fills those in. A changed default then
// affects only later jobs. Limits on room are no terms: they apply whenever a world gets hosts.
//
// A spec can differ from its submission in three ways. `again` is a new submission, so it treats
// them differently:
//
//	the spec has                                      again takes
//	a default                                         the default of today
//	a priority or time limit that its owner has set   that value
//	one that an administrator or a colleague has set  the owner's last choice
//
// The last row is called a grant, and lasts for one run. A change by an administrator is a grant
// even in their own job. The retry of an array that has ended counts as `again`.
//
// For example, an administrator raises a priority from 0 to 9, and the owner lowers it to 5.
// `again` takes 0, since the rest of a grant is no choice. The first row has an exception, too: if
// a spec needs a time limit and its team no longer has a default, the former limit stays. And in
// the second row, a priority is at most what the owner's allowance covers today.
//
// Scripts: jobs_terms.txt and again_grants.txt.

// presentTerms returns the terms on which a job of a team would be accepted now.
func (s *State) presentTerms(team string) *musterv1.JobRecord_Terms {
	settings := s.core.Settings
	return &musterv1.JobRecord_Terms{
		TimeLimitNs:    s.defaultTimeOfTeam(team),
		Timeouts:       settings.GetTimeouts(),
		GraceNs:        settings.GetGraceNs(),
		SlotsBringGpus: settings.GetUnrequestedDevices() == DevicesBySlot,
	}
}

// termsOf returns the terms of the next world of j. A job from older rules has stored none.
func (s *State) termsOf(j *job) *musterv1.JobRecord_Terms {
	if j.rec.Terms != nil && j.follows(jobsKeepTerms) {
		return j.rec.Terms
	}
	return s.presentTerms(j.rec.Team)
}

// renewedTerms returns the terms on which j would run again.
func (s *State) renewedTerms(j *job) *musterv1.JobRecord_Terms {
	terms := s.presentTerms(j.rec.Team)
	for _, r := range j.roles {
		if lacksTimeLimit(r.spec().World) {
			terms.TimeLimitNs = cmp.Or(terms.TimeLimitNs, s.termsOf(j).TimeLimitNs)
		}
	}
	return terms
}

// lacksTimeLimit reports whether a spec has options that need a time limit, but no limit. If its
// team no longer has a default, `again` keeps the former limit for such a spec.
func lacksTimeLimit(spec *musterv1.WorldSpec) bool {
	return spec.TimeLimitNs == 0 && (spec.Warn != nil || spec.RequeueAtLimit > 0)
}

// applyTerms gives a new world of a job the terms that differ from the settings of today.
func (s *State) applyTerms(w *world, terms *musterv1.JobRecord_Terms) {
	timeouts := resolveTimeouts(w.rec.Spec.GetTimeouts(), terms.Timeouts)
	slotGPUs := terms.SlotsBringGpus && takesGPUsOfSlots(w.rec.Spec)
	if proto.Equal(timeouts, w.rec.Timeouts) && slotGPUs == w.rec.SlotGpus {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Timeouts = timeouts
		rec.SlotGpus = slotGPUs
	})
	s.armTimer(TimerStart, w.rec)
}

// takesGPUsOfSlots reports whether the setting unrequested-devices applies to a spec.
func takesGPUsOfSlots(spec *musterv1.WorldSpec) bool { return !OnlyReserved(spec) && !namesGPUs(spec) }

// fitsTerms reports whether the terms and the submitted priorities of a job are within bounds.
// checkSpecUnder checks the values of the terms for each world.
func fitsTerms(rec *musterv1.JobRecord) bool {
	priorities := len(rec.SubmittedPriorities)
	if priorities != 0 && priorities != len(rec.Spec.Roles) {
		return false
	}
	return rec.Terms == nil || (rec.Terms.Timeouts != nil && fits(rec.Terms, 0))
}

// Grants.

// isGrant reports whether a change by the caller to a world or job lasts for only one run.
func (s *State) isGrant(rec *musterv1.WorldRecord) bool {
	return s.entry.rights.IsAdmin() || !s.entry.rights.ownsWorld(rec)
}

// submittedOf returns the owner's choices for a world.
func submittedOf(rec *musterv1.WorldRecord) *musterv1.WorldRecord_Submitted {
	if rec.Submitted != nil {
		return rec.Submitted
	}
	return &musterv1.WorldRecord_Submitted{
		Priority:       rec.Spec.Priority,
		TimeLimitNs:    rec.Spec.TimeLimitNs,
		Warn:           rec.Spec.Warn,
		RequeueAtLimit: rec.Spec.RequeueAtLimit,
	}
}

// noteDefaultTimeLimit records that the time limit of a new world is the default of its team.
func (s *State) noteDefaultTimeLimit(w *world) {
	if s.follows(againRepeatsSubmission) {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) {
			rec.Submitted = submittedOf(rec)
			rec.Submitted.TimeLimitNs = 0
		})
	}
}

// noteChoice is called before a request changes the priority or the time limit of w. It keeps the
// owner's choices. If the request is no grant, choose changes them as the request does.
func (s *State) noteChoice(w *world, choose func(*musterv1.WorldRecord_Submitted)) {
	if !s.follows(againRepeatsSubmission) || w.rec.Replica != nil {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Submitted = submittedOf(rec)
		if !s.isGrant(rec) {
			choose(rec.Submitted)
		}
	})
}

// specToRepeat returns a copy of the spec with which an ended world runs again. It returns nil if
// rec is nil, or has no spec.
func (s *State) specToRepeat(rec *musterv1.WorldRecord) *musterv1.WorldSpec {
	spec := proto.CloneOf(rec.GetSpec())
	if spec == nil || !s.follows(againRepeatsSubmission) {
		return spec
	}
	unpinScript(spec)
	spec.Priority = s.priorityToRepeat(rec.Team, rec.Owner, submittedOf(rec).Priority)
	if rec.Submitted == nil {
		return spec
	}
	spec.TimeLimitNs = rec.Submitted.TimeLimitNs
	spec.Warn = rec.Submitted.Warn
	spec.RequeueAtLimit = rec.Submitted.RequeueAtLimit
	if !lacksTimeLimit(spec) || s.defaultTimeLimit(rec.Team, spec) != 0 {
		return spec
	}
	// The options that need a limit go only if a grant has removed the former limit, too.
	spec.TimeLimitNs = rec.Spec.TimeLimitNs
	spec.Warn = rec.Spec.Warn
	spec.RequeueAtLimit = rec.Spec.RequeueAtLimit
	return spec
}

// chosenPriority returns the owner's choice after that owner has replaced the present priority. An
// owner may lower a granted priority, but what is left of the grant is no choice.
func chosenPriority(chosen, present, set int32) int32 {
	if set > max(chosen, 0) && set <= present {
		return chosen
	}
	return set
}

// notePriorityOfJob is called before a request gives all roles of j a priority. It keeps the
// owner's choices.
func (s *State) notePriorityOfJob(j *job, priority int32) {
	if !s.follows(againRepeatsSubmission) {
		return
	}
	chosen := chosenPriorities(j)
	if !s.isGrant(j.asWorld()) {
		for i, r := range j.roles {
			chosen[i] = chosenPriority(chosen[i], r.spec().World.Priority, priority)
		}
	}
	s.updateJob(j, func(rec *musterv1.JobRecord) { rec.SubmittedPriorities = chosen })
}

// chosenPriorities returns a new list with the owner's choice for each role of j.
func chosenPriorities(j *job) []int32 {
	chosen := make([]int32, len(j.rec.Spec.Roles))
	for i, role := range j.rec.Spec.Roles {
		chosen[i] = role.World.Priority
	}
	copy(chosen, j.rec.SubmittedPriorities)
	return chosen
}

// jobSpecToRepeat returns a copy of the spec with which an ended job runs again.
func (s *State) jobSpecToRepeat(j *job) *musterv1.JobSpec {
	spec := proto.CloneOf(j.rec.Spec)
	if s.follows(againRepeatsSubmission) {
		for i, priority := range chosenPriorities(j) {
			spec.Roles[i].World.Priority = s.priorityToRepeat(j.rec.Team, j.rec.Owner, priority)
		}
	}
	for i, chosen := range j.rec.SubmittedLimits {
		setChosenLimit(spec.Roles[i].World, proto.CloneOf(chosen))
	}
	for _, role := range spec.Roles {
		unpinScript(role.World)
	}
	s.renewRatesOfRoles(spec, j.rec.Team)
	return spec
}

// unpinScript makes a repetition run the present file, since its owner may have corrected that.
func unpinScript(spec *musterv1.WorldSpec) {
	if spec.Exec != nil {
		spec.Exec.PinnedScript = nil
	}
}

// renewEndedArray gives an ended array the terms and the priority of a new submission. The caller
// stores rec, which is the next record of j.
func (s *State) renewEndedArray(j *job, rec *musterv1.JobRecord) {
	if j.follows(jobsKeepTerms) {
		rec.Terms = s.renewedTerms(j)
	}
	if s.follows(againRepeatsSubmission) {
		rec.Spec = s.jobSpecToRepeat(j)
		rec.SubmittedPriorities = nil
		rec.PriorityByAllowance = s.restsOnAllowance(rec.Team, rec.Owner, highestPriority(rec.Spec))
		rec.SubmittedLimits = nil
	}
}
