package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"

	"muster/fsm/id"
)

// wanted returns how many processes a spec asks for. definite is false if the world is open or has
// not been created yet.
func wanted(spec *musterv1.WorldSpec) (n uint32, definite bool) {
	if spec == nil || spec.GetShape().GetOpen() {
		return 0, false
	}
	n = 1
	for _, d := range spec.GetShape().GetDims() {
		n *= d
	}
	return n, true
}

// maxWorlds bounds the living worlds, so that the record of a stop of all of them has a bounded
// size.
const maxWorlds = 1 << 15

func (s *State) checkWorldCount() *musterv1.Outcome {
	if len(s.worlds) < maxWorlds {
		return s.checkShare("worlds", 1, len(s.worlds), maxWorlds, countOf(s.worlds, func(w *world) string { return w.rec.Team }))
	}
	return refuse(musterv1.Reason_REASON_FULL, "there are %d worlds: stop some before you create more", len(s.worlds))
}

// createWorld adds a living world. spec is nil if a member joins a world that was not created.
func (s *State) createWorld(name string, created uint64, spec *musterv1.WorldSpec) *world {
	s.core.Generation++
	w := newWorld()
	s.addWorld(name, s.core.Generation, w)
	s.putWorld(w, &musterv1.WorldRecord{
		World: name, Generation: s.core.Generation, Created: created, LabelRevision: created, Team: s.entry.rights.Team,
		Timeouts: resolve(spec.GetTimeouts(), s.core.Settings.GetTimeouts()),
		// Members of earlier worlds of this name had left by then. A join that is older is refused.
		// Worlds whose records were dropped count with the last one of them.
		LastRemoval: max(s.latestEnded(name).GetEnded(), s.core.LastWorldDropped),
		Condition: &musterv1.Condition{
			Status: musterv1.Status_STATUS_AWAITING_CREATION, SinceNs: s.core.ClockNs, SinceUnixMs: s.entry.wallMs,
			Reason: "members have joined, but the world has not been created",
		},
	})
	s.findReserved(w)
	text := "by a member's join"
	if spec != nil {
		s.specify(w, spec)
		text = "open"
		if n, definite := wanted(spec); definite {
			text = fmt.Sprintf("with %d procs", n)
		}
	}
	s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_WORLD_CREATED, World: name, Generation: w.rec.Generation, Text: text})
	return w
}

// findReserved notes the hosts that are reserved for w.
func (s *State) findReserved(w *world) {
	for _, h := range unsorted(nil, s.pool.reserved) {
		if h.isReservedFor(w.rec) {
			w.reserved.Set(h.name, h)
		}
	}
}

// specify sets the spec of w. Its start timeout begins now.
func (s *State) specify(w *world, spec *musterv1.WorldSpec) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Spec, rec.Attempt = spec, 1
		rec.AttemptSinceNs = s.core.ClockNs
		rec.Timeouts = resolve(spec.GetTimeouts(), s.core.Settings.GetTimeouts())
		rec.Condition = &musterv1.Condition{
			Status: musterv1.Status_STATUS_STARTING, SinceNs: s.core.ClockNs, SinceUnixMs: s.entry.wallMs, Reason: "starting",
		}
	})
	s.forgetSecrets(w.rec.World)
	s.movedWorld(w.rec)
	s.wait(w)
	s.touch(w)
	s.timer(Timer{AtNs: w.rec.AttemptSinceNs + w.rec.Timeouts.StartNs, Kind: TimerStart, ID: w.rec.Generation})
}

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
		if out := s.checkSecrets(u.GetSpec().GetExec()); out != nil {
			return out
		}
		return s.upsert(u)
	})
}

// upsert is applyUpsertWorld for a new request whose secret variables are checked.
func (s *State) upsert(u *musterv1.UpsertWorldRequest) *musterv1.Outcome {
	w := s.worlds[u.GetSpec().GetWorld()]
	u, chosen := s.withProcsPerHost(w, u)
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
	if specified && spec.GetExec() != nil {
		if out := s.checkMemberShare(hostedRanks(spec)); out != nil {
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
	if _, definite := wanted(u.GetSpec()); !definite || u.Spec.ProcsPerHost != 0 {
		return u, false
	}
	u = proto.CloneOf(u)
	if w != nil && w.rec.Spec != nil {
		u.Spec.ProcsPerHost = w.rec.Spec.ProcsPerHost
	} else {
		u.Spec.ProcsPerHost = s.chooseProcsPerHost(u.Spec, s.entry.rights.Team)
	}
	return u, true
}

// notePending says why a new world is Pending; empty if it is not.
func (s *State) notePending(w *world) string {
	if w.rec.Condition.Status != musterv1.Status_STATUS_PENDING {
		return ""
	}
	return s.whyWaiting(w)
}

// checkSpec refuses a spec that no world can have.
func (s *State) checkSpec(spec *musterv1.WorldSpec) *musterv1.Outcome {
	if name := spec.GetWorld(); !fitsWorldName(name) {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.world", "%d bytes: must be 1 to %d", len(name), MaxName)
	}
	if err := ValidateShape(spec.GetShape()); err != nil {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.shape", "%v", err)
	}
	if err := ValidateTimeouts(resolve(spec.GetTimeouts(), s.core.Settings.GetTimeouts()), s.core.Settings.GetGraceNs()); err != nil {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.timeouts", "%v", err)
	}
	if len(spec.GetOn()) > id.MaxLabels || !fitLabels(spec.GetOn()) || len(spec.GetSame()) > MaxName {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.on", "too many labels, or too long: at most %d of %d bytes", id.MaxLabels, id.MaxLabelBytes)
	}
	if err := ValidateFeatures(spec.GetNeeds()); err != nil {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.needs", "%v", err)
	}
	if err := ValidateReceiver(spec.GetNotify()); err != nil {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.notify", "%v", err)
	}
	if out := checkRestartPolicy(spec); out != nil {
		return out
	}
	if spec.GetExec() != nil {
		return checkProcsPerHost(spec)
	}
	return nil
}

// checkRestartPolicy refuses restarts that cannot happen.
func checkRestartPolicy(spec *musterv1.WorldSpec) *musterv1.Outcome {
	policy, hang := spec.GetRestart(), spec.GetHang()
	isTimeout := func(ns int64) bool { return ns >= 0 && ns <= maxTimeout }
	switch {
	case (policy != nil || hang != nil || spec.ReplaceAfterNs != nil || spec.GetFinishWithinNs() != 0) && (spec.GetExec() == nil || spec.GetOnFailure() == musterv1.FailurePolicy_FAILURE_POLICY_KEEP):
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.restart", "only a world with a program can be restarted, and none that keeps its other ranks when one fails")
	case policy != nil && (policy.Ranks == 0 || policy.Ranks > musterv1.RestartPolicy_RANKS_FAILED || !isTimeout(policy.PauseNs) ||
		!isTimeout(policy.MaxPauseNs) || policy.PauseNs > policy.MaxPauseNs || len(policy.GiveUpOn) > maxGiveUpOn):
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.restart", "ranks %v, pauses of %v to %v, %d exit codes: the first pause must not exceed the greatest, and that not %v",
			policy.Ranks, nanoseconds(policy.PauseNs), nanoseconds(policy.MaxPauseNs), len(policy.GiveUpOn), nanoseconds(maxTimeout))
	case !isTimeout(spec.GetReplaceAfterNs()):
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.replace_after_ns", "%v: must be 0 to %v", nanoseconds(spec.GetReplaceAfterNs()), nanoseconds(maxTimeout))
	case !isTimeout(spec.GetFinishWithinNs()):
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.finish_within_ns", "%v: must be 0 to %v", nanoseconds(spec.GetFinishWithinNs()), nanoseconds(maxTimeout))
	case hang != nil && (hang.AfterNs < -1 || hang.AfterNs > maxTimeout || len(hang.Phases) > maxPhases):
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.hang", "%v, %d phases: at most %v and %d", nanoseconds(hang.AfterNs), len(hang.Phases), nanoseconds(maxTimeout), maxPhases)
	}
	for _, p := range hang.GetPhases() {
		if p.GetPhase() == "" || len(p.Phase) > maxPhaseName || !isTimeout(p.AfterNs) {
			return refuseField(musterv1.Reason_REASON_INVALID, "spec.hang.phases", "phase %.80q may take %v: at most %v, and %d bytes for its name",
				p.GetPhase(), nanoseconds(p.GetAfterNs()), nanoseconds(maxTimeout), maxPhaseName)
		}
	}
	return nil
}

// checkUpsert refuses a request that contradicts the present world of that name, which may be nil.
func (s *State) checkUpsert(w *world, u *musterv1.UpsertWorldRequest) *musterv1.Outcome {
	name := u.Spec.GetWorld()
	if w == nil {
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
	} else if field := specDiffers(w.rec.Spec, u.Spec); field != "" {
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

// specDiffers returns the name of the first field that differs; empty if none does.
func specDiffers(have, want *musterv1.WorldSpec) string {
	if proto.Equal(have, want) {
		return ""
	}
	a, b := have.ProtoReflect(), want.ProtoReflect()
	fields := a.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if a.Has(f) != b.Has(f) || !a.Get(f).Equal(b.Get(f)) {
			return string(f.Name())
		}
	}
	return "spec"
}

func (w *world) labels() []*musterv1.Label {
	if w == nil {
		return nil
	}
	return w.rec.Labels
}

// withLabels returns the labels that a world has together with the added ones, sorted by key.
func withLabels(world string, have, added []*musterv1.Label) ([]*musterv1.Label, *musterv1.Outcome) {
	labels := slices.Clone(have)
	for _, l := range added {
		i, found := slices.BinarySearchFunc(labels, l.Key, func(have *musterv1.Label, key string) int { return cmp.Compare(have.Key, key) })
		if found && labels[i].Value != l.Value {
			return nil, refuseField(musterv1.Reason_REASON_CONTRADICTS, "labels",
				"label %q of world %s is %q already: labels can be added, not changed", l.Key, world, labels[i].Value)
		}
		if !found {
			labels = slices.Insert(labels, i, l)
		}
	}
	size := 0
	for _, l := range labels {
		size += len(l.Key) + len(l.Value)
	}
	if size > id.MaxLabelBytes || !fitLabels(labels) {
		return nil, refuseField(musterv1.Reason_REASON_INVALID, "labels", "world %s would have %d labels of %d bytes: at most %d of %d bytes",
			world, len(labels), size, id.MaxLabels, id.MaxLabelBytes)
	}
	return labels, nil
}
