package client

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// After a member has joined again, it reports which of its actors have failed, ahead of the changes
// that are still pending. A host does the same for each of its ranks.
//
// For example, actor a fails, a backup is taken, a recovers, and b fails. The restored cluster
// has only the failure of a. The member reports the state {b}, so a recovers and b fails.
//
// A member or rank that has never reported a change reports no state either. The cluster may have
// failures from another reporter, such as the previous agent of the host, and those must stay.

// actorState has the actors of a member or rank that have failed and not recovered, oldest first.
// It follows the rules of the cluster: the first cause counts, and no actor recovers once more than
// maxActorChanges have failed.
type actorState struct {
	failed []*musterv1.FailedActor
}

// apply adds a failure or a recovery.
func (s *actorState) apply(change actorChange) {
	if len(s.failed) > maxActorChanges {
		return
	}
	i := slices.IndexFunc(s.failed, func(f *musterv1.FailedActor) bool {
		return f.Actor == change.actor.Actor && f.Pid == change.actor.Pid
	})
	switch {
	case change.isRecovery() && i >= 0:
		s.failed = slices.Delete(s.failed, i, i+1)
	case !change.isRecovery() && i < 0:
		s.failed = append(s.failed, change.actor)
	}
}

// reports returns the state as reports. An actor that does not fit into the first one follows as a
// change.
func (s *actorState) reports(proc *musterv1.ProcRef, heldOrder uint64) []*musterv1.ProcReport {
	failed := slices.Clone(s.failed)
	n := min(len(failed), maxActorChanges)
	reports := []*musterv1.ProcReport{{Proc: proc, HeldOrder: heldOrder, FailedActors: failed[:n], ListsAllFailed: true}}
	if n < len(failed) {
		reports = append(reports, &musterv1.ProcReport{Proc: proc, HeldOrder: heldOrder, FailedActors: failed[n:]})
	}
	return reports
}

// remember adds an acknowledged change to the state of its member or rank.
func (a *actorChanges) remember(change actorChange) {
	if change.isState() {
		return
	}
	state := &a.own
	if change.rank != nil {
		state = &change.rank.actors
	}
	if *state == nil {
		*state = &actorState{}
	}
	(*state).apply(change)
}

// pendingStates returns how many of the pending changes are states. They are the first ones.
func (a *actorChanges) pendingStates() int {
	n := 0
	for n < len(a.pending) && a.pending[n].isState() {
		n++
	}
	return n
}

// restateActors queues the states of the member and its ranks. Call it only between two sessions,
// since it renumbers the pending changes.
func (m *Member) restateActors() {
	var ranks []*Rank
	if m.host != nil {
		m.host.mu.Lock()
		ranks = m.host.sorted()
		m.host.mu.Unlock()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	var states []actorChange
	if m.actors.own != nil {
		states = append(states, actorChange{state: m.actors.own})
	}
	for _, rank := range ranks {
		if rank.actors != nil {
			states = append(states, actorChange{rank: rank, state: rank.actors})
		}
	}
	m.actors.pending = append(states, m.actors.pending[m.actors.pendingStates():]...)
	m.actors.added += uint64(len(states))
}
