package fsm

import (
	"fmt"

	musterv1 "muster/proto/muster/v1"
)

// A revocation holds the jobs of its identities, since they may come from a stolen token. Like any
// hold, that stops no rank, but a job gets no further hosts. It is a user's hold, so an owner who
// gets a new token can review the jobs, and release them.
//
// Script in testdata: revoked_jobs.txt.

// revokedReason is the reason of such a hold.
const revokedReason = "its owner was revoked"

// ownerInTeam identifies the owner of a job. A name may pass to another team.
type ownerInTeam struct{ name, team string }

// holdJobsOf holds the jobs of some owners, and returns a note for the caller if there are any.
func (s *State) holdJobsOf(owners map[ownerInTeam]bool) (notes []string) {
	if !s.follows(revocationsHoldJobs) || len(owners) == 0 {
		return nil
	}
	hold := &musterv1.Hold{Kind: musterv1.Hold_KIND_USER, Reason: revokedReason, Holder: s.entry.rights.owner()}
	addHold := func(d *musterv1.Deferral) {
		if d.Hold == nil || d.Hold.ByRestore { // the release of all restored jobs must not start it
			d.Hold = hold
		}
	}
	held := uint32(0)
	for _, j := range s.jobs.byName.Values() {
		if !owners[ownerInTeam{j.rec.Owner, j.rec.Team}] || j.hasEnded() {
			continue
		}
		for _, w := range j.worlds() {
			s.changeDeferral(w, addHold)
		}
		if s.changeDeferralOfJob(j, addHold) {
			s.emitJob(j, 0, describeHold(hold))
			held++
		}
	}
	for _, w := range s.worldsFrom("") {
		isChosen := w.rec.Replica == nil && owners[ownerInTeam{w.rec.Owner, w.rec.Team}] && checkMayDefer(w.rec) == nil
		if isChosen && s.changeDeferral(w, addHold) {
			s.emitWorld(w, musterv1.Event_KIND_DEFERRAL, "it "+describeHold(hold))
			held++
		}
	}
	if held == 0 {
		return nil
	}
	return []string{fmt.Sprintf("held %s, whose running ranks go on; use `muster cancel --owner` or `muster release`", plural(held, "job"))}
}

// revokedOwners returns all revoked identities. A restore would undo the holds of their jobs.
func (s *State) revokedOwners() map[ownerInTeam]bool {
	revoked := map[ownerInTeam]bool{}
	for _, rec := range s.access.byName.Values() {
		if rec.RevokedBy != "" {
			revoked[ownerInTeam{rec.Name, rec.Grant.Team}] = true
		}
	}
	return revoked
}
