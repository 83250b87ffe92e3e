package fsm

import (
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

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
