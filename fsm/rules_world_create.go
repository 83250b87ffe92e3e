package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file creates worlds. A name has at most one living world. Each new world gets the next
// generation of the cluster, so no generation is used twice.
//
// A world can exist before it has a spec, because a member has joined it or a host is reserved for
// it. Such a world awaits its creation. An UpsertWorldRequest brings the spec, and its effect
// depends on what has the name:
//
//	a living world that is stopping   the request is refused
//	a living world with a spec        the request must have an equal spec, and only adds labels
//	a living world without a spec     the world gets the spec, if its members fit that spec
//	a job                             the request is refused
//	an ended world                    a new generation is created, but only with replace_ended
//	nothing                           a new world is created
//
// Defaults are filled into the request before the specs are compared. If the living world has a
// spec, they come from that spec. So a repeated request stays equal when the pool, the team's
// limits or the size of an elastic world have changed. All checks precede the first write.
//
// A request has three special forms, which applyUpsertWorld tests in this order. Each builds an
// ordinary request, and passes that to upsert:
//
//	again         runAgain        takes the spec, the labels and the team of the last ended world
//	labels_only   addLabels       takes the spec of the living world
//	numbered      createNumbered  adds a number to the name, so that the name is free
//
// Jobs create their worlds with addNewWorld. rules_world_spec.go defines which specs are valid,
// and rules_world_naming.go which name a world gets.
//
// Scripts in testdata: world_lifecycle.txt, world_out_of_shape.txt, world_labels_only.txt,
// hosts_per_host.txt, again.txt and people_again.txt.

// applyUpsertWorld creates a world, gives a spec to a world that awaits its creation, or confirms
// that a world is as requested. In each case it adds the labels of the request.
func (s *State) applyUpsertWorld(u *musterv1.UpsertWorldRequest) *musterv1.Outcome {
	return s.once(u.GetMeta(), u, func() *musterv1.Outcome {
		if s.core.Phase != musterv1.Phase_PHASE_RUNNING {
			return s.refusePhase()
		}
		if u.GetAgain() {
			return s.runAgain(u.GetSpec().GetWorld(), u.GetEndedGeneration(), u.GetImageLogins())
		}
		if u.GetLabelsOnly() && s.follows(labelsNeedNoSpec) {
			return s.addLabels(u)
		}
		// The two forms above use a stored spec. Only a spec from the caller needs these checks.
		if out := s.checkUploader(u.GetSpec()); out != nil {
			return out
		}
		if out := cmp.Or(s.checkSecrets(u.GetSpec().GetExec()), s.checkEnvironment(u.GetSpec())); out != nil {
			return out
		}
		if u.GetNumbered() && s.follows(numbersWorlds) {
			return s.createNumbered(u)
		}
		if s.mayGetShortName(u) {
			return s.upsertAs(s.nameWorld(s.entry.rights, u), u)
		}
		return s.upsert(u)
	})
}

// upsert applies an ordinary request. The caller has checked its upload and its secret variables.
func (s *State) upsert(u *musterv1.UpsertWorldRequest) *musterv1.Outcome {
	w := s.worlds[u.GetSpec().GetWorld()]
	setsSpec := !w.hasSpec()
	team := s.entry.rights.Team
	if w != nil && !w.isUnowned() {
		team = w.rec.Team
	}

	// Fill in what the request leaves open.
	u = withElasticShape(w, u)
	u, procsPerHostChosen := s.withProcsPerHost(w, u)
	askedLimitNs := u.GetSpec().GetTimeLimitNs()
	u = s.withTimeLimit(w, team, u)
	u = s.withResourcesOfTeam(w, team, u)
	spec := u.GetSpec()

	// Check the completed request.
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
	deferral, out := s.deferralOfSubmission(u.Deferral)
	if out == nil && deferral != nil {
		out = checkMayDefer(&musterv1.WorldRecord{World: spec.World, Spec: spec})
	}
	if out != nil {
		return out
	}
	if setsSpec {
		if out := s.checkWorldAdmission(team, spec); out != nil {
			return out
		}
	}
	if out := s.keepLabelsInJob(w, labels); out != nil {
		return out
	}

	// Store the spec and the labels.
	s.giveToCallersTeam(w)
	note := ""
	if setsSpec {
		if w == nil {
			w = s.createWorld(spec.GetWorld(), s.core.Number, spec)
		} else {
			s.setWorldSpec(w, spec)
		}
		if submitter := s.keptSubmitter(w.rec.Owner, u.Submitter); submitter != "" {
			s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Totals.Submitter = submitter })
		}
		if procsPerHostChosen {
			s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.ProcsPerHostChosen = true })
		}
		if spec.GetTimeLimitNs() != askedLimitNs {
			s.noteDefaultTimeLimit(w)
		}
		if deferral != nil {
			s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Deferral = deferral })
			s.settleDeferral(w)
		}
		s.fillPlaces()
		note = s.pendingNote(w)
	}
	addsLabels := len(labels) > len(w.rec.Labels)
	if addsLabels {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) {
			rec.Labels = labels
			rec.LabelRevision = s.core.Number
		})
	}
	s.settle()
	return &musterv1.Outcome{Body: &musterv1.Outcome_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldResponse{
		Generation:    w.rec.Generation,
		LabelRevision: w.rec.LabelRevision,
		Changed:       setsSpec || addsLabels,
		Condition:     w.rec.Condition,
		Number:        s.core.Number,
		Note:          note,
	}}}
}

// hasSpec reports whether w exists and has been created. w may be nil.
func (w *world) hasSpec() bool { return w != nil && w.rec.Spec != nil }

// withProcsPerHost fills in the number of procs per host if a request leaves it open, and reports
// whether it did. w is the living world of that name, and may be nil.
func (s *State) withProcsPerHost(w *world, u *musterv1.UpsertWorldRequest) (_ *musterv1.UpsertWorldRequest, chosen bool) {
	_, definite := wantedSize(u.GetSpec())
	if !definite || u.Spec.ProcsPerHost != 0 || u.Spec.Elastic != nil {
		return u, false
	}
	u = proto.CloneOf(u)
	switch {
	case w.hasSpec():
		u.Spec.ProcsPerHost = w.rec.Spec.ProcsPerHost
	case s.follows(LeaderSchedules):
		// This value only lasts until the scheduler divides the ranks.
		u.Spec.ProcsPerHost = max(min(maxChosenPerHost, Size(u.Spec)), 1)
	default:
		u.Spec.ProcsPerHost = s.chooseProcsPerHost(u.Spec, s.entry.rights.Team)
	}
	return u, true
}

// withTimeLimit fills in the time limit if a request has a program and names no limit. The limit
// comes from the spec of the living world w, which may be nil, or else from the team's default.
func (s *State) withTimeLimit(w *world, team string, u *musterv1.UpsertWorldRequest) *musterv1.UpsertWorldRequest {
	limit := s.defaultTimeLimit(team, u.GetSpec())
	if w.hasSpec() {
		limit = w.rec.Spec.TimeLimitNs
	}
	if limit == 0 || u.GetSpec().GetExec() == nil || u.Spec.TimeLimitNs != 0 {
		return u
	}
	u = proto.CloneOf(u)
	u.Spec.TimeLimitNs = limit
	return u
}

// checkUpsert refuses a request that contradicts the living world w of its name. If w is nil, it
// checks that the world can be created.
func (s *State) checkUpsert(w *world, u *musterv1.UpsertWorldRequest) *musterv1.Outcome {
	if w == nil {
		return s.checkUpsertOfNewWorld(u)
	}
	name := u.Spec.GetWorld()
	if w.rec.End != nil {
		return s.refuseJob(musterv1.Reason_REASON_WORLD_STOPPING,
			"world %s is stopping: wait until it has ended, then replace it", name)
	}
	if w.rec.Spec == nil {
		if out := w.checkMembersFit(u.Spec); out != nil {
			return out
		}
	} else {
		requested := s.withUlimitsOf(w.rec.Spec, specAsStored(u.Spec))
		if field := firstDifferingField(w.rec.Spec, requested); field != "" {
			out := s.refuseJobField(musterv1.Reason_REASON_CONTRADICTS, "spec."+field,
				"world %s exists (generation %d) and differs in its %s: stop and replace it, or ask for the %s that it has",
				name, w.rec.Generation, field, field)
			return refuseWith(out, musterv1.Detail_CODE_SPEC_DIFFERS, name)
		}
	}
	if u.LabelRevision != 0 && u.LabelRevision != w.rec.LabelRevision {
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "label_revision",
			"the labels of world %s are at revision %d, not %d: read them and ask again",
			name, w.rec.LabelRevision, u.LabelRevision)
	}
	return nil
}

// checkUpsertOfNewWorld is checkUpsert for a name that no living world has.
func (s *State) checkUpsertOfNewWorld(u *musterv1.UpsertWorldRequest) *musterv1.Outcome {
	name := u.Spec.GetWorld()
	if out := s.refuseNameOfJob(name); out != nil {
		return out
	}
	if old := s.latestEnded(name); old != nil && !u.ReplaceEnded {
		return s.refuseJob(musterv1.Reason_REASON_WORLD_ENDED, "world %s has ended (%s, generation %d): %s",
			name, StatusName(old.Condition.Status), old.Generation,
			s.reworded("say `replace ended` to create it again", "replace it, or choose another name"))
	}
	if u.LabelRevision != 0 {
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "label_revision",
			"world %s does not exist yet: its labels have no revision", name)
	}
	return s.checkWorldCount()
}

// maxWorlds bounds the living worlds, so that the record of a stop of all of them has a bounded
// size.
const maxWorlds = 1 << 15

// checkWorldCount refuses a new world if the cluster or the caller's team has too many.
func (s *State) checkWorldCount() *musterv1.Outcome {
	return s.checkMoreWorlds(1)
}

// checkMoreWorlds refuses a number of new worlds beyond maxWorlds or the share of the caller's
// team. It also counts the worlds that jobs may create later, since no rule can refuse those then.
func (s *State) checkMoreWorlds(more int) *musterv1.Outcome {
	total := len(s.worlds) + s.jobs.footprint.worlds
	if total+more > maxWorlds {
		return s.refuseJob(musterv1.Reason_REASON_FULL, "there are %d worlds: stop some before you create more", total)
	}
	livingOfTeam := teamCounter(s.worlds, func(w *world) string { return w.rec.Team })
	totalOfTeam := func(team string) int { return livingOfTeam(team) + s.footprintOfTeam(team).worlds }
	return s.checkShare(s.jobText("worlds"), more, total, maxWorlds, totalOfTeam)
}

// checkMembersFit refuses a spec that has no room for the members that have joined already.
func (w *world) checkMembersFit(spec *musterv1.WorldSpec) *musterv1.Outcome {
	if size, definite := wantedSize(spec); definite {
		var outside []uint32
		for rank := range w.members.from(size) {
			outside = append(outside, rank)
		}
		if len(outside) > 0 {
			return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.shape",
				"world %s has members outside its shape, which ends at rank %d: %s",
				w.rec.World, size-1, printRanks(outside))
		}
	}
	if w.reserved.Len() > 0 { // The world gets places on these hosts even if it has no program.
		return checkProcsPerHost(spec)
	}
	return nil
}

// labels returns the labels of w, which may be nil.
func (w *world) labels() []*musterv1.Label {
	if w == nil {
		return nil
	}
	return w.rec.Labels
}

// withLabels returns the labels that a world has together with the added ones, sorted by key. It
// refuses another value for an existing key, and a result that is too large.
func withLabels(world string, have, added []*musterv1.Label) ([]*musterv1.Label, *musterv1.Outcome) {
	compareKey := func(l *musterv1.Label, key string) int { return cmp.Compare(l.Key, key) }
	labels := slices.Clone(have)
	for _, l := range added {
		i, found := slices.BinarySearchFunc(labels, l.Key, compareKey)
		if !found {
			labels = slices.Insert(labels, i, l)
		} else if labels[i].Value != l.Value {
			return nil, refuseField(musterv1.Reason_REASON_CONTRADICTS, "labels",
				"label %q of world %s is %q already: labels can be added, not changed", l.Key, world, labels[i].Value)
		}
	}
	size := 0
	for _, l := range labels {
		size += len(l.Key) + len(l.Value)
	}
	if size > id.MaxLabelBytes || !fitsLabels(labels) {
		return nil, refuseField(musterv1.Reason_REASON_INVALID, "labels",
			"world %s would have %d labels of %d bytes: at most %d of %d bytes",
			world, len(labels), size, id.MaxLabels, id.MaxLabelBytes)
	}
	return labels, nil
}

// checkWorldAdmission refuses a valid spec that the cluster or the team cannot take at present.
// These checks only apply when a world gets its spec, and not to a repeated request.
func (s *State) checkWorldAdmission(team string, spec *musterv1.WorldSpec) *musterv1.Outcome {
	if out := cmp.Or(s.checkPrivate(spec), s.checkEnvironmentSpace(spec.GetEnvironment())); out != nil {
		return out
	}
	if spec.GetExec() == nil {
		return nil
	}
	owner := s.entry.rights.owner()
	return cmp.Or(s.checkMemberShare(hostedRanks(spec)), s.checkTeamLimits(team, owner, spec), s.checkUploadTeam(team, spec))
}

// createWorld adds a living world, and emits the event of its creation. spec is nil if the world
// awaits its creation. created is the number of the state at which the world begins.
func (s *State) createWorld(name string, created uint64, spec *musterv1.WorldSpec) *world {
	w := s.addNewWorld(name, created, spec)
	s.emitCreated(w, spec)
	return w
}

// addNewWorld is createWorld without the event. The world belongs to the caller's team.
func (s *State) addNewWorld(name string, created uint64, spec *musterv1.WorldSpec) *world {
	s.core.Generation++
	w := newWorld()
	s.addWorld(name, s.core.Generation, w)
	s.putWorld(w, &musterv1.WorldRecord{
		World:         name,
		Generation:    s.core.Generation,
		Created:       created,
		LabelRevision: created,
		WaitsForHosts: s.follows(runsArePaused),
		Team:          s.entry.rights.Team,
		Timeouts:      resolveTimeouts(spec.GetTimeouts(), s.core.Settings.GetTimeouts()),
		// All members of earlier worlds of this name had left by this number, so an older join is
		// refused. The last drop of any world stands in for the worlds that have no record.
		LastRemoval: max(s.latestEnded(name).GetEnded(), s.core.LastWorldDropped),
		Condition: &musterv1.Condition{
			Status:      musterv1.Status_STATUS_AWAITING_CREATION,
			SinceNs:     s.core.ClockNs,
			SinceUnixMs: s.entry.wallMs,
			Reason:      "members have joined, but the world has not been created",
		},
	})
	s.indexReservedHosts(w)
	if spec != nil {
		s.setWorldSpec(w, spec)
	}
	return w
}

// indexReservedHosts adds the hosts that are reserved for w to w.reserved.
func (s *State) indexReservedHosts(w *world) {
	for _, h := range unsorted(nil, s.pool.reserved) {
		if h.isReservedFor(w.rec) {
			w.reserved.Set(h.name, h)
		}
	}
}

// setWorldSpec gives w its spec, and begins its first attempt. The world becomes Starting, its
// start timeout begins, and it joins the queue if it needs hosts.
func (s *State) setWorldSpec(w *world, spec *musterv1.WorldSpec) {
	s.addEnvironmentReference(spec)
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Spec = specAsStored(spec)
		rec.Attempt = 1
		rec.AttemptSinceNs = s.core.ClockNs
		rec.Totals = s.newTotals()
		if s.follows(usersOwnWorlds) {
			s.entry.rights.setOwnerOf(rec)
		}
		s.noteOrigin(rec)
		if spec.Exec != nil {
			s.giveAccount(rec)
		}
		rec.PriorityByAllowance = s.restsOnAllowance(rec.Team, rec.Owner, spec.Priority)
		if s.follows(LeaderSchedules) {
			slotsBringGPUs := s.core.Settings.GetUnrequestedDevices() == DevicesBySlot
			rec.SlotGpus = slotsBringGPUs && takesGPUsOfSlots(spec)
		}
		rec.Timeouts = resolveTimeouts(spec.GetTimeouts(), s.core.Settings.GetTimeouts())
		rec.Condition = &musterv1.Condition{
			Status:      musterv1.Status_STATUS_STARTING,
			SinceNs:     s.core.ClockNs,
			SinceUnixMs: s.entry.wallMs,
			Reason:      "starting",
		}
	})
	s.hosted += hostedRanks(spec)
	s.dropPredecessorSecrets(w.rec.World)
	s.announceWorldAddresses(w.rec)
	s.updateWaiting(w)
	s.touch(w)
	s.reportTimer(Timer{AtNs: w.rec.AttemptSinceNs + w.rec.Timeouts.StartNs, Kind: TimerStart, ID: w.rec.Generation})
}

// dropPredecessorSecrets drops the ciphertexts of the last ended world of a name, once that world
// has a successor. They were only kept so that the ended world could run again.
func (s *State) dropPredecessorSecrets(name string) {
	old := s.latestEnded(name)
	if !HasCiphertexts(old.GetSpec()) {
		return
	}
	s.dropEnvironmentReference(old.Spec)
	s.updateWorldRecord(old.Generation, func(rec *musterv1.WorldRecord) { rec.Spec = withoutSecrets(rec.Spec) })
}

// emitCreated emits the event of the creation of w, which names its size. spec may be nil.
func (s *State) emitCreated(w *world, spec *musterv1.WorldSpec) {
	size, definite := wantedSize(spec)
	var text string
	switch {
	case spec == nil:
		text = "by a member's join"
	case spec.Elastic != nil:
		text = s.jobText("with %d to %d procs", spec.Elastic.MinProcs, spec.Elastic.MaxProcs)
	case definite:
		text = "with " + s.reworded(fmt.Sprintf("%d procs", size), plural(size, "rank"))
	default:
		text = "open"
	}
	s.emit(&musterv1.Event{
		Kind: musterv1.Event_KIND_WORLD_CREATED, World: w.rec.World, Generation: w.rec.Generation, Text: text,
	})
}

// pendingNote explains why a new world is Pending, and is empty for any other status. Only a
// deferral and the rules of version 1 make a world Pending in the command that creates it.
func (s *State) pendingNote(w *world) string {
	if w.rec.Condition.Status != musterv1.Status_STATUS_PENDING {
		return ""
	}
	return s.whyWaiting(w)
}

// The special forms of a request follow: again, labels_only and numbered.

// runAgain creates the next generation of an ended world with its labels, its team and the spec
// that was submitted. The caller becomes the owner, unless the world is private.
func (s *State) runAgain(name string, generation uint64, logins []*musterv1.ImageLogin) *musterv1.Outcome {
	old := s.latestEnded(name)
	if out := s.checkWorldMayRunAgain(name, old, generation); out != nil {
		return out
	}
	u := &musterv1.UpsertWorldRequest{Spec: s.specToRepeat(old), Labels: old.Labels, ReplaceEnded: true}
	u.Labels = s.renewNodeRates(u.Spec, u.Labels, old.Team)
	u.Submitter = old.Totals.GetSubmitter()
	if out := s.renewWorldLogin(u.Spec, old, logins); out != nil {
		return out
	}
	if old.ProcsPerHostChosen {
		u.Spec.ProcsPerHost = 0 // The cluster chooses again.
	}

	// upsert takes the team and the Unix user from the rights of the command, so those are changed
	// for the call. The program of another owner must not get access to the caller's files.
	caller := s.entry.rights
	callerIsOwner := caller.ownsWorld(old)
	s.entry.rights.Team = old.Team
	if !callerIsOwner {
		s.entry.rights.UnixUser = ""
	}
	out := s.upsert(u)
	s.entry.rights = caller

	w := s.worlds[name]
	if out.GetRefusal() != nil || w == nil {
		return out
	}
	if old.Unprivileged && w.rec.UnixUser == "" {
		// The program of a user must not run as root, even if an operator runs it again.
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Unprivileged = true })
	}
	if old.FromNonAdmin { // Its submitter has chosen its receiver of events.
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.FromNonAdmin = true })
	}
	if !callerIsOwner && w.rec.AccountId != old.AccountId {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.AccountId = old.AccountId })
	}
	if w.isPrivate() && !callerIsOwner {
		// The old owner could not read a private world that belongs to the caller.
		s.updateWorld(w, func(rec *musterv1.WorldRecord) {
			rec.Owner = old.Owner
			rec.OwnerSerial = old.OwnerSerial
		})
	}
	return out
}

// checkWorldMayRunAgain refuses to run old again, which is the last ended world of a name and may
// be nil.
func (s *State) checkWorldMayRunAgain(name string, old *musterv1.WorldRecord, generation uint64) *musterv1.Outcome {
	// A living world is no obstacle if it awaits its creation, and is unowned or has the same team.
	if w := s.worlds[name]; w != nil && !w.isUnowned() {
		if w.rec.Spec != nil || w.rec.Team != old.GetTeam() {
			return s.refuseJob(musterv1.Reason_REASON_CONTRADICTS,
				"cannot run world %s again: it is %s; wait for its end, or restart its ranks",
				name, StatusName(w.rec.Condition.Status))
		}
	}
	if old == nil || !s.entry.rights.covers(old.Team) {
		return s.refuseJobField(musterv1.Reason_REASON_NOT_FOUND, "world", "there is no ended world %s", name)
	}
	if old.Spec == nil {
		return refuse(musterv1.Reason_REASON_CONTRADICTS,
			"cannot run world %s again: it ended before it was created; create it", name)
	}
	if out := checkGeneration(old, generation); out != nil {
		return out
	}
	for _, secret := range old.Spec.GetExec().GetSecrets() {
		if !s.canDecrypt(secret) {
			return s.refuseJob(musterv1.Reason_REASON_CONTRADICTS,
				"cannot run world %s again: the cluster is open, or can no longer decrypt %s; create the world with that variable",
				name, secret.Name)
		}
	}
	if old.Spec.Environment != nil && !s.hasSecret(s.environmentOf(old.Spec).GetFingerprint()) {
		return s.refuseJob(musterv1.Reason_REASON_CONTRADICTS,
			"cannot run world %s again: the cluster is open, or can no longer decrypt its environment; submit it again",
			name)
	}
	return nil
}

// checkGeneration refuses a request that names another generation than that of rec. A request with
// generation 0 accepts any.
func checkGeneration(rec *musterv1.WorldRecord, generation uint64) *musterv1.Outcome {
	if generation == 0 || generation == rec.Generation {
		return nil
	}
	return refuse(musterv1.Reason_REASON_CONTRADICTS,
		"world %s is generation %d now, not %d; check it first", rec.World, rec.Generation, generation)
}

// addLabels adds labels to a living world that has been created. It repeats the stored spec, so the
// caller need not know that spec.
func (s *State) addLabels(u *musterv1.UpsertWorldRequest) *musterv1.Outcome {
	name := u.GetSpec().GetWorld()
	w := s.worlds[name]
	if !w.hasSpec() {
		return refuseField(musterv1.Reason_REASON_NOT_FOUND, "world",
			"cannot label world %s: it has ended, or has not been created", name)
	}
	// Omits 11 fields.
	return s.upsert(&musterv1.UpsertWorldRequest{Spec: w.rec.Spec, Labels: u.Labels, LabelRevision: u.LabelRevision})
}

// createNumbered creates a world under a free name that begins with the name in the request.
func (s *State) createNumbered(u *musterv1.UpsertWorldRequest) *musterv1.Outcome {
	n := s.nameWorld(s.entry.rights, u)
	if !s.isFreeForNumbering(n.name) || u.Spec == nil {
		return s.refuseJobField(musterv1.Reason_REASON_ALREADY_EXISTS, "spec.world",
			"found no free name that begins with %.80q: name the world", u.GetSpec().GetWorld())
	}
	return s.upsertAs(n, u)
}

// upsertAs applies a request under the name that the cluster has chosen for it.
func (s *State) upsertAs(n naming, u *musterv1.UpsertWorldRequest) *musterv1.Outcome {
	out := s.withGenerationOf(n, func() *musterv1.Outcome { return s.upsert(n.applyTo(u)) })
	if created := out.GetUpsertWorld(); created != nil && n.name != u.Spec.World {
		created.World = n.name
	}
	return out
}
