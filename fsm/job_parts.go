package fsm

import (
	"fmt"

	musterv1 "muster/proto/muster/v1"
)

// jobPart is a task or replica of a job. It exists before its first world and after its last one,
// so the latest world with its name may belong to an earlier run or an earlier job.
type jobPart struct {
	role     *role
	position uint32
}

// partWithName returns the part that holds a name. It may lie beyond the present size of its role.
func (s *State) partWithName(name string) (_ jobPart, ok bool) {
	stem, number, ok := cutNumber(name)
	r := s.jobs.byStem[stem]
	if !ok || r == nil {
		return jobPart{}, false
	}
	position, ok := r.positionOf(number)
	return jobPart{r, position}, ok
}

// visiblePart is partWithName for the jobs that a caller may read.
func (s *State) visiblePart(r Rights, name string) (_ jobPart, ok bool) {
	p, ok := s.partWithName(name)
	return p, ok && r.seesJob(p.role.job.rec.Team, p.role.job.rec.Generation)
}

func (p jobPart) name() string {
	return ReplicaName(p.role.job.rec.Spec, p.role.spec(), p.role.numberAt(p.position))
}

func (p jobPart) kind() string {
	if p.role.job.isArray() {
		return "task"
	}
	return "replica"
}

func (p jobPart) exists() bool { return p.position < p.role.size }

func (p jobPart) hasWorld() bool {
	_, ok := p.role.worlds.Get(p.position)
	return ok
}

// awaitsTurn reports whether the job has yet to create the world of p.
func (p jobPart) awaitsTurn() bool {
	return p.exists() && !p.hasWorld() && p.role.outcomeAt(p.position).kind == noOutcome && !p.role.job.isEnding()
}

// mayRunAgain reports whether a restart of the job could still discard the outcomes of r.
func (r *role) mayRunAgain() bool {
	j := r.job
	if j.hasEnded() || r.isComplete() {
		return false
	}
	mayBlameHost := j.rec.Episode != nil
	return j.asksForRestarts() || mayBlameHost && j.outlivesHosts()
}

// conditionOfPart returns the final outcome of p, or Pending until it has one.
func (s *State) conditionOfPart(p jobPart) *musterv1.Condition {
	j, o := p.role.job, p.role.outcomeAt(p.position)
	switch rec := s.latestRecord(p.name()); {
	case !p.exists() && !p.hasWorld():
		return stopped("its role has fewer replicas now")
	case o.kind == noOutcome && j.hasEnded():
		return stopped(fmt.Sprintf("job %s has ended without it: %s", j.name(), j.rec.Condition.Reason))
	case o.kind == noOutcome:
		return &musterv1.Condition{Status: musterv1.Status_STATUS_PENDING, Reason: "waits for its turn"}
	case p.role.mayRunAgain():
		return &musterv1.Condition{Status: musterv1.Status_STATUS_PENDING, Reason: "has ended, and runs again if its job restarts"}
	case rec.GetReplica().GetGeneration() == j.rec.Generation && outcomeOfWorld(rec) == o:
		return rec.Condition
	case o.kind == outcomeCompleted:
		return &musterv1.Condition{Status: musterv1.Status_STATUS_COMPLETED, Reason: "every rank completed"}
	case o.kind == outcomeStopped:
		return stopped("it was stopped or withdrawn")
	case o.kind == outcomeExited:
		return failed(fmt.Sprintf("it exited with code %d", o.code))
	}
	return failed("its cause is no longer kept")
}

// withdrawableTask returns the task of a name, if it waits for its turn and the caller sees it.
func (s *State) withdrawableTask(r Rights, name string) (_ jobPart, ok bool) {
	p, ok := s.visiblePart(r, name)
	return p, ok && p.role.job.isArray() && p.role.job.follows(tasksMayBeWithdrawn) && p.awaitsTurn()
}

// permitWithdrawal allows a user to withdraw only the tasks of their own arrays.
func (s *State) permitWithdrawal(r Rights, names []string) *musterv1.Refusal {
	for _, name := range names {
		if p, ok := s.withdrawableTask(r, name); ok {
			if refusal := r.permitOwn("change", p.role.job.asWorld()); refusal != nil {
				return aboutJob(refusal)
			}
		}
	}
	return nil
}

// withdrawTask stops a task before its turn. It reports whether the name is that of such a task.
func (s *State) withdrawTask(name, reason string) bool {
	p, ok := s.withdrawableTask(s.entry.rights, name)
	if ok {
		s.emitJob(p.role.job, 0, clip(fmt.Sprintf("does not run task %s: %s", name, reason)))
		s.putOutcome(p.role, p.position, outcome{kind: outcomeStopped})
		s.touchJob(p.role.job)
	}
	return ok
}
