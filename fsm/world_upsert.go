package fsm

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// applyUpsertWorld creates a world, gives a spec to one that members have joined, or confirms that
// a world is as the request wants it. Labels are added in any case.
func (s *State) applyUpsertWorld(u *musterv1.UpsertWorldRequest) *musterv1.Outcome {
	return s.once(u.GetMeta(), u, func() *musterv1.Outcome {
		if s.core.Phase != musterv1.Phase_PHASE_RUNNING {
			return s.refusePhase()
		}
		if u.GetAgain() {
			return s.runAgain(u.GetSpec().GetWorld(), u.GetEndedGeneration())
		}
		if u.GetLabelsOnly() && s.follows(labelsNeedNoSpec) {
			return s.addLabels(u)
		}
		if out := s.checkUploader(u.GetSpec()); out != nil {
			return out
		}
		if out := cmp.Or(s.checkSecrets(u.GetSpec().GetExec()), s.checkEnvironment(u.GetSpec())); out != nil {
			return out
		}
		if u.GetNumbered() && s.follows(numbersWorlds) {
			return s.createNumbered(u)
		}
		return s.upsert(u)
	})
}

// addLabels is upsert with the spec that the world has.
func (s *State) addLabels(u *musterv1.UpsertWorldRequest) *musterv1.Outcome {
	name := u.GetSpec().GetWorld()
	w := s.worlds[name]
	if w == nil || w.rec.Spec == nil {
		return refuseField(musterv1.Reason_REASON_NOT_FOUND, "world", "cannot label world %s: it has ended, or has not been created", name)
	}
	return s.upsert(&musterv1.UpsertWorldRequest{Spec: w.rec.Spec, Labels: u.Labels, LabelRevision: u.LabelRevision})
}

// upsert is applyUpsertWorld for a new request whose secret variables are checked.
func (s *State) upsert(u *musterv1.UpsertWorldRequest) *musterv1.Outcome {
	w := s.worlds[u.GetSpec().GetWorld()]
	u, chosen := s.withProcsPerHost(w, withSize(w, u))
	team := s.entry.rights.Team
	if w != nil && !w.isUnowned() {
		team = w.rec.Team
	}
	u = s.withTimeLimit(w, team, u)
	spec := u.GetSpec()
	if out := s.checkSpec(spec); out != nil {
		return out
	}
	if out := s.checkUpsert(w, u); out != nil {
		return out
	}
	labels, out := withLabels(spec.GetWorld(), w.labels(), u.Labels)
	if out != nil {
		return out
	}
	specified := w == nil || w.rec.Spec == nil
	if out := s.checkPrivate(spec); specified && out != nil {
		return out
	}
	if specified && spec.GetExec() != nil {
		if out := cmp.Or(s.checkMemberShare(hostedRanks(spec)), s.checkTeamLimits(team, spec), s.checkUploadTeam(team, spec)); out != nil {
			return out
		}
	}
	s.own(w)
	if w == nil {
		w = s.createWorld(spec.GetWorld(), s.core.Number, spec)
	} else if specified {
		s.specify(w, spec)
	}
	note := ""
	if specified {
		if chosen {
			s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.ProcsPerHostChosen = true })
		}
		s.fillPlaces()
		note = s.notePending(w)
	}
	labelled := len(labels) > len(w.rec.Labels)
	if labelled {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Labels, rec.LabelRevision = labels, s.core.Number })
	}
	s.settle()
	return &musterv1.Outcome{Body: &musterv1.Outcome_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldResponse{
		Generation: w.rec.Generation, LabelRevision: w.rec.LabelRevision, Changed: specified || labelled,
		Condition: w.rec.Condition, Number: s.core.Number, Note: note,
	}}}
}

// withProcsPerHost fills in the number of procs per host if a request leaves it open. w is the
// present world of that name, which may be nil.
func (s *State) withProcsPerHost(w *world, u *musterv1.UpsertWorldRequest) (_ *musterv1.UpsertWorldRequest, chosen bool) {
	if _, definite := wanted(u.GetSpec()); !definite || u.Spec.ProcsPerHost != 0 || u.Spec.Elastic != nil {
		return u, false
	}
	u = proto.CloneOf(u)
	switch {
	case w != nil && w.rec.Spec != nil:
		u.Spec.ProcsPerHost = w.rec.Spec.ProcsPerHost
	case s.follows(LeaderSchedules): // until the scheduler divides the ranks
		u.Spec.ProcsPerHost = max(min(mostChosen, Size(u.Spec)), 1)
	default:
		u.Spec.ProcsPerHost = s.chooseProcsPerHost(u.Spec, s.entry.rights.Team)
	}
	return u, true
}

// withTimeLimit fills in the time limit if a request names none: that of the present world, which
// may be nil, or else the default of the team.
func (s *State) withTimeLimit(w *world, team string, u *musterv1.UpsertWorldRequest) *musterv1.UpsertWorldRequest {
	limit := s.defaultTime(team, u.GetSpec())
	if w != nil && w.rec.Spec != nil {
		limit = w.rec.Spec.TimeLimitNs
	}
	if limit == 0 || u.GetSpec().GetExec() == nil || u.Spec.TimeLimitNs != 0 {
		return u
	}
	u = proto.CloneOf(u)
	u.Spec.TimeLimitNs = limit
	return u
}

// notePending says why a new world is Pending; empty if it is not.
func (s *State) notePending(w *world) string {
	if w.rec.Condition.Status != musterv1.Status_STATUS_PENDING {
		return ""
	}
	return s.whyWaiting(w)
}

// checkUpsert refuses a request that contradicts the present world of that name, which may be nil.
func (s *State) checkUpsert(w *world, u *musterv1.UpsertWorldRequest) *musterv1.Outcome {
	name := u.Spec.GetWorld()
	if w == nil {
		if out := s.refuseNameOfJob(name); out != nil {
			return out
		}
		if old := s.latestEnded(name); old != nil && !u.ReplaceEnded {
			return refuse(musterv1.Reason_REASON_WORLD_ENDED,
				"world %s has ended (%s, generation %d): say `replace ended` to create it again", name, StatusName(old.Condition.Status), old.Generation)
		}
		if u.LabelRevision != 0 {
			return refuseField(musterv1.Reason_REASON_CONTRADICTS, "label_revision", "world %s does not exist yet: its labels have no revision", name)
		}
		return s.checkWorldCount()
	}
	if w.rec.End != nil {
		return refuse(musterv1.Reason_REASON_WORLD_STOPPING, "world %s is stopping: wait until it has ended, then replace it", name)
	}
	if w.rec.Spec == nil {
		if out := w.checkMembersFit(u.Spec); out != nil {
			return out
		}
	} else if field := specDiffers(w.rec.Spec, s.withUlimitsOf(w.rec.Spec, asStored(u.Spec))); field != "" {
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec."+field,
			"world %s exists (generation %d) and differs in its %s: stop and replace it, or ask for the %s that it has",
			name, w.rec.Generation, field, field)
	}
	if u.LabelRevision != 0 && u.LabelRevision != w.rec.LabelRevision {
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "label_revision",
			"the labels of world %s are at revision %d, not %d: read them and ask again", name, w.rec.LabelRevision, u.LabelRevision)
	}
	return nil
}

// checkMembersFit refuses a spec that has no room for the members that have joined already.
func (w *world) checkMembersFit(spec *musterv1.WorldSpec) *musterv1.Outcome {
	if n, definite := wanted(spec); definite {
		var outside []uint32
		for rank := range w.members.from(n) {
			outside = append(outside, rank)
		}
		if len(outside) > 0 {
			return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.shape",
				"world %s has members outside its shape, which ends at rank %d: %s", w.rec.World, n-1, printRanks(outside))
		}
	}
	if w.reserved.Len() > 0 {
		return checkProcsPerHost(spec)
	}
	return nil
}
