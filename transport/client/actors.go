package client

import (
	"context"
	"errors"
	"fmt"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// A member repeats each failure and each recovery of an actor until the leader acknowledges it.
// A repeated report must not undo a later one. So a report contains only failures or only
// recoveries, and the other kind waits for its acknowledgement. For example, an actor that fails,
// recovers and fails again takes three reports, and the cluster emits three events.
//
// Changes are not enough, since a restore undoes those after its backup, and a new incarnation
// starts without failed actors. So a member also keeps the state that its acknowledged changes add
// up to, and reports that first whenever it has joined again: see actor_state.go.

// maxActorChanges is how many actors one report may contain, so no more may be pending.
const maxActorChanges = 64

// ReportFailure reports that an actor of this member, "name" or "name[pid]", has failed. The member
// is then unhealthy until [Member.ReportRecovery], or until another member takes its rank. A world
// that stays unhealthy is evicted after its eviction timeout.
//
// ReportFailure sends the first KiB of the cause and does not wait for an answer. It returns an
// error if the name is malformed, or if 64 reports are pending because no leader answers.
func (m *Member) ReportFailure(actor string, cause error) error {
	return m.reportFailure(nil, m.procID(), actor, cause)
}

// ReportRecovery reports that an actor has recovered from the failure that [Member.ReportFailure]
// reported. The member keeps its incarnation, and is healthy again once all its actors have
// recovered. The call has no effect if the actor has not failed, or if more than 64 actors of the
// member have been in a failed state at the same time.
//
// ReportRecovery waits until the cluster has committed the report. If ctx ends first, the member
// keeps trying.
func (m *Member) ReportRecovery(ctx context.Context, actor string) error {
	return m.reportRecovery(ctx, nil, m.procID(), actor)
}

func (m *Member) reportFailure(rank *Rank, proc id.ProcID, actor string, cause error) error {
	failed, err := id.ParseActorOf(proc, actor)
	if err != nil {
		return fmt.Errorf("report failure: %w", err)
	}
	change := actorChange{rank: rank, actor: &musterv1.FailedActor{Actor: failed.Actor, Pid: failed.PID, Cause: shortCause(cause)}}
	if !m.addActorChange(change) {
		return fmt.Errorf("report failure of %s: %d failures are pending already", failed, maxActorChanges)
	}
	return nil
}

func (m *Member) reportRecovery(ctx context.Context, rank *Rank, proc id.ProcID, actor string) error {
	recovered, err := id.ParseActorOf(proc, actor)
	if err != nil {
		return fmt.Errorf("report recovery: %w", err)
	}
	change := actorChange{
		rank: rank, actor: &musterv1.FailedActor{Actor: recovered.Actor, Pid: recovered.PID}, recovered: make(chan struct{}),
	}
	if !m.addActorChange(change) {
		return fmt.Errorf("report recovery of %s: %d reports are pending already", recovered, maxActorChanges)
	}
	const op = "report recovery"
	select {
	case <-change.recovered:
		return nil
	case <-m.done:
		return &Error{Op: op, OutcomeUnknown: true, causes: []error{errors.New("the member has ended")}}
	case <-ctx.Done():
		return &Error{Op: op, OutcomeUnknown: true, causes: []error{contextError(ctx)}}
	}
}

// addActorChange queues a change for the session. It returns false if too many are pending.
func (m *Member) addActorChange(change actorChange) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.actors.pending)-m.actors.pendingStates() >= maxActorChanges {
		return false
	}
	m.actors.added++
	m.actors.pending = append(m.actors.pending, change)
	m.poke()
	return true
}

// actorChanges are the changes that no acknowledged report contains yet, oldest first.
type actorChanges struct {
	pending []actorChange
	added   uint64      // all changes so far
	own     *actorState // of the member itself; nil until a change was acknowledged
}

// actorChange is the failure or the recovery of an actor, or else the state of all actors.
type actorChange struct {
	rank      *Rank // that a host runs; nil for an actor of the member itself
	actor     *musterv1.FailedActor
	recovered chan struct{} // closed when a recovery is acknowledged; nil for a failure
	state     *actorState   // set instead of actor
}

func (c actorChange) isRecovery() bool { return c.recovered != nil }

func (c actorChange) isState() bool { return c.state != nil }

// size returns how much of maxActorChanges the change takes in a report.
func (c actorChange) size() int {
	if c.isState() {
		return min(max(len(c.state.failed), 1), maxActorChanges)
	}
	return 1
}

// settled returns the number of changes that are no longer pending.
func (a *actorChanges) settled() uint64 { return a.added - uint64(len(a.pending)) }

// next returns the changes for the next report, and their number together with all earlier ones.
func (a *actorChanges) next() (changes []actorChange, through uint64) {
	n, size := 0, 0
	for _, change := range a.pending {
		first := a.pending[0]
		isSameKind := change.isRecovery() == first.isRecovery() && change.isState() == first.isState()
		size += change.size()
		if !isSameKind || size > maxActorChanges {
			break
		}
		n++
	}
	return a.pending[:n], a.settled() + uint64(n)
}

// acknowledge drops the changes that were added first, up to the given count.
func (a *actorChanges) acknowledge(count uint64) {
	for a.settled() < count {
		first := a.pending[0]
		a.remember(first)
		if first.isRecovery() {
			close(first.recovered)
		}
		a.pending = a.pending[1:]
	}
}

// reportsOf divides changes into a report with those of the member itself, and further reports.
// These have the changes of its ranks, and all states.
func reportsOf(self *musterv1.ProcRef, changes []actorChange) (own *musterv1.ProcReport, more []*musterv1.ProcReport) {
	own = &musterv1.ProcReport{}
	for _, change := range changes {
		proc, heldOrder := self, uint64(0)
		if change.rank != nil {
			proc, heldOrder = change.rank.proc(), change.rank.Number
		}
		if change.isState() {
			more = append(more, change.state.reports(proc, heldOrder)...)
			continue
		}
		report := own
		if change.rank != nil {
			report = &musterv1.ProcReport{Proc: proc, HeldOrder: heldOrder}
			more = append(more, report)
		}
		if change.isRecovery() {
			report.RecoveredActors = append(report.RecoveredActors, change.actor)
		} else {
			report.FailedActors = append(report.FailedActors, change.actor)
		}
	}
	return own, more
}
