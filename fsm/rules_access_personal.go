package fsm

import musterv1 "muster/proto/muster/v1"

// A job is personal if it has a Unix user or the environment of its submitter, and so may print
// what only its owner can read. Its output, stacks, command line and variables are closed to all
// but its owner, its own ranks and the administrators, unless its team shares them.
//
// Unlike a private job, a personal job is stored with all its sentences. So its owner's listings,
// mail and webhooks have the details, and a team that begins to share opens its earlier jobs too.
// Reader.Conceal (view_reader.go) cuts the quotations out of the answers for other people.
//
// TestPersonal_OnlyTheOwnerFindsAPlantedWord searches all answers for such words.

// isPersonal reports whether a world, which may be nil, is personal.
func isPersonal(rec *musterv1.WorldRecord) bool {
	return rec.GetOwner() != "" && (rec.UnixUser != "" || rec.Spec.GetEnvironment() != nil)
}

// PermitRead refuses a caller that sees a world, but may not read its output or its program. rec
// may be nil.
func (s *State) PermitRead(r Rights, verb string, rec *musterv1.WorldRecord) *musterv1.Refusal {
	const cannot = "cannot %s world %s: "
	if rec.GetSpec().GetPrivate() {
		return r.PermitPrivate(verb, rec)
	}
	if !s.follows(personalJobsAreClosed) || !isPersonal(rec) || r.IsAdmin() || r.isRankOf(rec) {
		return nil
	}
	// A record of the history from older rules has only the name of its owner.
	hasProof := rec.UnixUser != "" || rec.OwnerSerial != 0
	// Without the environment, the credentials in it could not be masked.
	canMask := rec.Spec.Environment == nil || environmentID(rec.Spec) != ""
	switch {
	case r.ownsWorld(rec) && (!hasProof || r.provesOwnership(rec)):
		return nil
	case s.sharesOutputWith(r, rec.Team) && canMask:
		return nil
	case r.ownsWorld(rec):
		return notAllowed(cannot+"it belongs to an earlier token or Unix user of %s; ask an administrator",
			verb, rec.World, rec.Owner)
	case r.Team == "" || !canMask:
		return notAllowed(cannot+"only its owner %s and the administrators may; ask one of them", verb, rec.World, rec.Owner)
	}
	return notAllowed(cannot+"only its owner %s and the administrators may; to let the whole team read its jobs, "+
		"ask an administrator to run 'muster team set %s --share-output'", verb, rec.World, rec.Owner, rec.Team)
}

// mayNotGuess reports whether the answer to a repeated submission would confirm a guess of another
// person's program. A private world has a refusal of its own.
func (s *State) mayNotGuess(r Rights, rec *musterv1.WorldRecord) bool {
	return !rec.Spec.GetPrivate() && !r.ownsWorld(rec) && s.PermitRead(r, "read", rec) != nil
}

// sharesOutputWith reports whether the caller belongs to a team that shares the output of its jobs.
func (s *State) sharesOutputWith(r Rights, team string) bool {
	return r.Team == team && r.hasRole(roleReader) && s.limitsOf(team).GetShareOutput()
}

// isRankOf reports whether the caller is a rank of a world, or of another world of its job.
func (r Rights) isRankOf(rec *musterv1.WorldRecord) bool {
	isPassOfWorld := r.isKind(musterv1.Caller_KIND_PASS) && r.generation == rec.Generation
	isPassOfJob := r.job != 0 && r.job == rec.Replica.GetGeneration()
	return isPassOfWorld || isPassOfJob
}

// reasonForDependent returns what the job dependent may quote of the end of the job or world with a
// generation. All readers of the dependent get that text.
func (s *State) reasonForDependent(dependent *musterv1.WorldRecord, generation uint64, end *musterv1.Condition) string {
	if !s.follows(personalJobsAreClosed) {
		return end.Reason
	}
	awaited := s.ownershipOf(generation)
	if !isPersonal(awaited) || (isPersonal(dependent) && dependent.Owner == awaited.Owner) {
		return end.Reason
	}
	return withoutQuotation(end.Reason)
}

// ownershipOf returns a record for the rules about owners; nil if nothing has the generation. A job
// or a record of the history is presented as a world with the same owner.
func (s *State) ownershipOf(generation uint64) *musterv1.WorldRecord {
	if p := s.history.byGeneration[generation]; p != nil {
		return p.asWorld()
	}
	if j := s.jobs.byGeneration[generation]; j != nil {
		rec := j.asWorld()
		rec.Replica = &musterv1.Replica{Generation: generation} // so the passes of its ranks may read it
		return rec
	}
	return s.worldRecord(generation)
}
