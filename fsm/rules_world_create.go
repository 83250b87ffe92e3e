package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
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

// maxWorlds bounds the living worlds, so that the record of a stop of all of them has a bounded
// size.
const maxWorlds = 1 << 15

func (s *State) checkWorldCount() *musterv1.Outcome {
	return s.checkMoreWorlds(1)
}

// checkMoreWorlds also counts the worlds that jobs may create later, which nothing can refuse then.
func (s *State) checkMoreWorlds(more int) *musterv1.Outcome {
	total, living := len(s.worlds)+s.jobs.claimed.worlds, countOf(s.worlds, func(w *world) string { return w.rec.Team })
	if total+more <= maxWorlds {
		return s.checkShare("worlds", more, total, maxWorlds, func(team string) int { return living(team) + s.claimOfTeam(team).worlds })
	}
	return refuse(musterv1.Reason_REASON_FULL, "there are %d worlds: stop some before you create more", total)
}

// createWorld adds a living world. spec is nil if a member joins a world that was not created.
func (s *State) createWorld(name string, created uint64, spec *musterv1.WorldSpec) *world {
	w := s.addNewWorld(name, created, spec)
	s.emitCreated(w, spec)
	return w
}

// addNewWorld is createWorld without the event.
func (s *State) addNewWorld(name string, created uint64, spec *musterv1.WorldSpec) *world {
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
	if spec != nil {
		s.specify(w, spec)
	}
	return w
}

func (s *State) emitCreated(w *world, spec *musterv1.WorldSpec) {
	text := "by a member's join"
	if spec != nil {
		text = "open"
		if e := spec.Elastic; e != nil {
			text = fmt.Sprintf("with %d to %d procs", e.MinProcs, e.MaxProcs)
		} else if n, definite := wanted(spec); definite {
			text = fmt.Sprintf("with %d procs", n)
		}
	}
	s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_WORLD_CREATED, World: w.rec.World, Generation: w.rec.Generation, Text: text})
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
	s.holdEnvironment(spec)
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Spec, rec.Attempt = asStored(spec), 1
		rec.AttemptSinceNs = s.core.ClockNs
		rec.Totals = s.newTotals()
		if s.follows(usersOwnWorlds) {
			s.entry.rights.sign(rec)
		}
		if s.follows(LeaderSchedules) {
			rec.SlotGpus = s.core.Settings.GetUnrequestedDevices() == DevicesBySlot && !OnlyReserved(spec) && !namesGPUs(spec)
		}
		rec.Timeouts = resolve(spec.GetTimeouts(), s.core.Settings.GetTimeouts())
		rec.Condition = &musterv1.Condition{
			Status: musterv1.Status_STATUS_STARTING, SinceNs: s.core.ClockNs, SinceUnixMs: s.entry.wallMs, Reason: "starting",
		}
	})
	s.hosted += hostedRanks(spec)
	s.forgetSecrets(w.rec.World)
	s.movedWorld(w.rec)
	s.wait(w)
	s.touch(w)
	s.timer(Timer{AtNs: w.rec.AttemptSinceNs + w.rec.Timeouts.StartNs, Kind: TimerStart, ID: w.rec.Generation})
}

const (
	// MaxPrefixRunes leaves room in the name of a world for "-" and any number.
	MaxPrefixRunes = 42
	// maxNameTries bounds the search for a short name.
	maxNameTries = 16
)

// requestedName returns the name of the world that a request is about. A numbered world gets its
// generation as its number, unless somebody has chosen that name by hand.
func (s *State) requestedName(u *musterv1.UpsertWorldRequest) string {
	prefix := u.GetSpec().GetWorld()
	if !u.GetNumbered() || u.Again || u.LabelsOnly || !s.follows(numbersWorlds) {
		return prefix
	}
	var after *string
	if s.follows(numbersGoAnywhere) {
		after = u.AfterNumber
	}
	for i := range uint64(maxNameTries) {
		name := NumberedName(prefix, fmt.Sprint(s.core.Generation+1+i), after)
		if _, taken := s.ownerOf(name); !taken && s.worlds[name] == nil {
			return name
		}
	}
	return NumberedName(prefix, fmt.Sprint(s.core.Number), after)
}

// NumberedName returns the name for a numbered request, whose AfterNumber may be nil.
func NumberedName(prefix, number string, after *string) string {
	if after == nil {
		return prefix + "-" + number
	}
	return prefix + number + *after
}

// createNumbered is upsert under a name that no world has.
func (s *State) createNumbered(u *musterv1.UpsertWorldRequest) *musterv1.Outcome {
	prefix, name := u.GetSpec().GetWorld(), s.requestedName(u)
	if _, taken := s.ownerOf(name); taken || s.worlds[name] != nil || u.Spec == nil {
		return refuseField(musterv1.Reason_REASON_ALREADY_EXISTS, "spec.world", "found no free name that begins with %.80q: name the world", prefix)
	}
	u = proto.CloneOf(u)
	u.Spec.World = name
	for _, v := range u.Spec.GetExec().GetSecrets() {
		v.SealedFor = prefix
	}
	out := s.upsert(u)
	if created := out.GetUpsertWorld(); created != nil {
		created.World = name
	}
	return out
}

// runAgain creates the next generation of an ended world with its spec, its labels and its team.
func (s *State) runAgain(name string, generation uint64) *musterv1.Outcome {
	w, old := s.worlds[name], s.latestEnded(name)
	switch {
	case w != nil && !w.isUnowned() && (w.rec.Spec != nil || w.rec.Team != old.GetTeam()):
		return refuse(musterv1.Reason_REASON_CONTRADICTS, "cannot run world %s again: it is %s; wait for its end, or restart its ranks", name, StatusName(w.rec.Condition.Status))
	case old == nil || !s.entry.rights.covers(old.Team):
		return refuseField(musterv1.Reason_REASON_NOT_FOUND, "world", "there is no ended world %s", name)
	case old.Spec == nil:
		return refuse(musterv1.Reason_REASON_CONTRADICTS, "cannot run world %s again: it ended before it was created; create it", name)
	}
	if out := checkGeneration(old, generation); out != nil {
		return out
	}
	u := &musterv1.UpsertWorldRequest{Spec: proto.CloneOf(old.Spec), Labels: old.Labels, ReplaceEnded: true}
	if old.ProcsPerHostChosen {
		u.Spec.ProcsPerHost = 0
	}
	for _, v := range u.Spec.GetExec().GetSecrets() {
		if !s.canDecrypt(v) {
			return refuse(musterv1.Reason_REASON_CONTRADICTS, "cannot run world %s again: the cluster is open, or can no longer decrypt %s; create the world with that variable", name, v.Name)
		}
	}
	if old.Spec.Environment != nil && !s.hasSecret(s.environmentOf(old.Spec).GetFingerprint()) {
		return refuse(musterv1.Reason_REASON_CONTRADICTS,
			"cannot run world %s again: the cluster is open, or can no longer decrypt its environment; submit it again", name)
	}
	own := s.entry.rights
	s.entry.rights.Team = old.Team
	if !own.ownsWorld(old) { // the program of another must not get the caller's files
		s.entry.rights.UnixUser = ""
	}
	out := s.upsert(u)
	s.entry.rights = own
	if w = s.worlds[name]; out.GetRefusal() == nil && w != nil && old.Unprivileged && w.rec.UnixUser == "" {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Unprivileged = true }) // also if an operator has asked
	}
	if out.GetRefusal() == nil && w != nil && w.isPrivate() && !own.ownsWorld(old) { // or its owner could not read it
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Owner, rec.OwnerSerial = old.Owner, old.OwnerSerial })
	}
	return out
}

// checkGeneration refuses a request for another generation than that of rec. 0 means any.
func checkGeneration(rec *musterv1.WorldRecord, generation uint64) *musterv1.Outcome {
	if generation == 0 || generation == rec.Generation {
		return nil
	}
	return refuse(musterv1.Reason_REASON_CONTRADICTS, "world %s is generation %d now, not %d; check it first", rec.World, rec.Generation, generation)
}

// forgetSecrets drops the ciphertexts of the last ended world of a name, which has a successor now.
func (s *State) forgetSecrets(name string) {
	if old := s.latestEnded(name); HasCiphertexts(old.GetSpec()) {
		s.releaseEnvironment(old.Spec)
		s.updateRecord(old.Generation, func(rec *musterv1.WorldRecord) { rec.Spec = withoutSecrets(rec.Spec) })
	}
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
