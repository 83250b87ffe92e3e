package fsm

import (
	"fmt"

	musterv1 "muster/proto/muster/v1"
)

// The space for stored scripts and environments. Every server has them in its memory, so their
// ciphertexts may take 1 GiB in all, and those of one owner half of that. Each counts once, however
// many jobs name it, until the last of those is deleted or forgotten.
//
// Only a submission that brings a new ciphertext is refused. Restarts, retries, repeated jobs and
// the tasks of an array name one that is stored already. A restore or an upgrade may leave the
// state beyond the bound, which is therefore no invariant.
//
// TestEnvironmentSpace shows these rules.

const (
	maxEnvironmentSpace        = 1 << 30
	maxEnvironmentSpaceOfOwner = maxEnvironmentSpace / 2
)

// checkEnvironmentSpace refuses an environment of the caller that does not fit. e may be nil.
// The reason is not REASON_FULL, since clients would retry that in silence.
func (s *State) checkEnvironmentSpace(e *musterv1.Environment) *musterv1.Outcome {
	_, isStored := s.environments.Get(string(e.GetId()))
	if e == nil || isStored || !s.follows(environmentsAreBounded) {
		return nil
	}
	more := sizeOfEnvironment(e)
	total := s.environmentBytes + more
	if total <= maxEnvironmentSpaceOfOwner {
		return nil // No owner can have too much, which spares the count.
	}
	living, ended := s.environmentSpaceOf(ownerKey{s.entry.rights.Team, s.entry.rights.owner()})
	remedy := "wait until jobs have ended, or cancel some; an array stores only one copy"
	if ended > 0 {
		remedy = fmt.Sprintf("free %s by deleting your ended jobs ('muster world delete', 'muster job delete'), or %s",
			PrintMemory(ended), remedy)
	}
	switch {
	case living+ended+more > maxEnvironmentSpaceOfOwner:
		return refuse(musterv1.Reason_REASON_CONTRADICTS,
			"cannot store the script and the environment: those of your jobs may take %s in all; %s",
			PrintMemory(maxEnvironmentSpaceOfOwner), remedy)
	case total > maxEnvironmentSpace:
		return refuse(musterv1.Reason_REASON_CONTRADICTS,
			"cannot store the script and the environment: those of the cluster may take %s in all; %s",
			PrintMemory(maxEnvironmentSpace), remedy)
	}
	return nil
}

// environmentSpaceOf returns the bytes that the living jobs of an owner name, and the further bytes
// that only the ended ones do. It visits all worlds and jobs.
func (s *State) environmentSpaceOf(owner ownerKey) (living, ended int64) {
	isLiving := map[string]bool{} // by the id of the environment
	note := func(of ownerKey, e *musterv1.Environment, lives bool) {
		if of == owner && e != nil {
			isLiving[string(e.Id)] = lives || isLiving[string(e.Id)]
		}
	}
	for _, w := range unsorted(nil, s.worlds) {
		note(ownerOf(w.rec), w.rec.Spec.GetEnvironment(), true)
	}
	for _, rec := range s.ended {
		note(ownerOf(rec), rec.Spec.GetEnvironment(), false)
	}
	for _, j := range s.jobs.byName.Values() {
		note(ownerKey{j.rec.Team, j.rec.Owner}, j.rec.Spec.Environment, !j.hasEnded())
	}
	for id, e := range s.environments.Scan {
		lives, isNamed := isLiving[id]
		if lives {
			living += sizeOfEnvironment(e.rec)
		} else if isNamed {
			ended += sizeOfEnvironment(e.rec)
		}
	}
	return living, ended
}
