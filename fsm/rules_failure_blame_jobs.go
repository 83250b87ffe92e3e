package fsm

import (
	"cmp"
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// The cause of a job. The programs of a job talk to each other, so trouble in one world leads to
// failures in others. Only the trouble that began first counts.
//
// The role with that first trouble pays for the job's restart, and only if its program is at fault
// (countRestartOfRole). The policy gives the limit and the pause, and may come from another role.
// A role has a jobPolicy only if it asks for restarts of the job, as with job_restarts.
//
// Troubles are ordered by their arrival, with one exception: an exit can overtake the crash that
// has caused it (wasOvertakenBy). And being first is not always enough. Trouble that the job would
// survive explains a failure only if it began during the failed world's attempt (troubleBefore). It
// must also be in a needed role, or be a host's fault or a preemption at most 10 minutes before. A
// time limit, a missing path and the result of other trouble explain nothing (canExplain).
//
// For example, a worker needs a trainer, and exits with 1. A SIGSEGV of the trainer that arrives
// 3 s later comes first. An exit of the trainer with 7 does so only within 0.25 s.
//
// The rows are those of the table in rules_failure_blame.go, which also lists the scripts.

// trouble is a cause in a living or ended world of a role.
type trouble struct {
	role  *role
	world *musterv1.WorldRecord
	cause *musterv1.Cause
}

// troubleOf returns the present trouble of a world. Its role is nil unless the world belongs to a
// job that shares the rules of worlds.
func (s *State) troubleOf(w *musterv1.WorldRecord) trouble {
	return trouble{s.roleInWorldLikeJob(w), w, w.FirstCause}
}

// describeTrouble returns the reason that a job stores for the trouble.
func (s *State) describeTrouble(t trouble) string {
	subject := s.reworded("world ", "") + t.world.World
	if isProgramAtFault(t.cause) || t.cause.Fault == musterv1.Cause_FAULT_TIME_LIMIT {
		return fmt.Sprintf("%s failed: %s", subject, t.cause.Text)
	}
	return fmt.Sprintf("%s was interrupted: %s", subject, t.cause.Text)
}

// firstTrouble returns the trouble that has led to the loss of a replica (row 12), and the policy
// by which the job restarts. The policy is nil if the job fails. The role of the returned trouble
// is the one that may pay, and need not be the role of loss.
func (s *State) firstTrouble(loss trouble) (trouble, *musterv1.RestartPolicy) {
	first := s.firstFatalTrouble(loss)
	if !isProgramAtFault(first.cause) {
		return first, first.policyAfterInterruption(loss)
	}
	// A program has failed. Trouble that the job would have survived may explain that failure, and
	// becomes the cause if it lets the job restart.
	policy := first.role.jobPolicy()
	if earlier := s.troubleBefore(first, policy); earlier != first {
		if earlierPolicy := earlier.policyAfter(policy); earlierPolicy != nil {
			return earlier, earlierPolicy
		}
	}
	return first, policy
}

// firstFatalTrouble returns the earliest among loss and the troubles of living worlds that the job
// cannot spare. A world that has failed first may take longer to end than those that followed it.
func (s *State) firstFatalTrouble(loss trouble) trouble {
	first := loss
	for _, r := range loss.role.job.roles {
		failing := slices.DeleteFunc(r.worlds.Values(), func(w *world) bool { return !w.isFailingReplica() })
		for _, w := range failing {
			if t := s.troubleOf(w.rec); !r.canSpare(uint32(len(failing))) && t.precedes(first) {
				first = t
			}
		}
	}
	return first
}

// isFailingReplica reports whether w has a cause, and is ending or has ranks that were lost with
// their host. It leaves out a world that its job has dismissed, or whose end was asked for.
func (w *world) isFailingReplica() bool {
	if w.rec.FirstCause == nil || w.rec.Dismissed || w.rec.EndAsked {
		return false
	}
	return w.rec.End != nil || w.hostless > 0
}

// policyAfterInterruption returns the policy by which a job restarts if t, which is no program's
// fault, has led to loss. It returns nil if the job fails. No role pays for such a restart.
func (t trouble) policyAfterInterruption(loss trouble) *musterv1.RestartPolicy {
	if policy := t.role.jobPolicy(); policy != nil {
		return policy
	}
	if policy := loss.role.jobPolicy(); policy != nil {
		return policy
	}
	// Neither role restarts the job, but the world of t may have been about to recover by itself.
	// Its own policy then serves, if all unfinished roles may run again (outlivesHosts).
	isRecovering := t != loss && t.world.End == nil
	if isRecovering && t.role.job.outlivesHosts() {
		return t.world.Spec.Restart
	}
	return nil
}

// policyAfter returns the policy by which t restarts its job, if t has brought down another role.
// otherPolicy is the jobPolicy of that other role. It returns nil if neither role has a jobPolicy.
//
// The role of t pays for the restart, even if only the other role asks for it. Its limit is then
// that of its world's own policy, or else that of otherPolicy. The job's new worlds get new
// budgets, so nothing else would limit its failures.
func (t trouble) policyAfter(otherPolicy *musterv1.RestartPolicy) *musterv1.RestartPolicy {
	if otherPolicy == nil {
		return t.role.jobPolicy()
	}
	return cmp.Or(t.role.jobPolicy(), t.world.Spec.Restart, otherPolicy)
}

// troubleBefore returns the first trouble of another world that explains t, or t if there is none.
// That trouble must have begun during the same attempt of t's world, so it excuses a world only
// once. The candidates are the first causes of the job's ended and living worlds, and the last
// earlier cause of each living world.
func (s *State) troubleBefore(t trouble, policy *musterv1.RestartPolicy) trouble {
	if !mayFollowPeer(t.cause, policy) {
		return t
	}
	first := t
	needed := t.role.addNeededRoles(0)
	attemptNumber := max(t.world.Created, t.world.AttemptNumber)
	consider := func(other trouble) {
		isOfAttempt := other.cause.GetNumber() > attemptNumber && other.cause.AtNs >= t.world.AttemptSinceNs
		if !isOfAttempt || other.world == t.world {
			return
		}
		if other.precedes(first) && other.canExplain(t, needed) {
			first = other
		}
	}
	j := t.role.job
	var ended map[*role]map[uint32]*musterv1.WorldRecord
	if slices.ContainsFunc(j.roles, func(r *role) bool { return r.tally.failedOrStopped() > 0 }) {
		ended = s.endedReplicas(j) // only if needed, since it visits all ended worlds
	}
	for _, r := range j.roles {
		for _, rec := range sorted(ended[r]) {
			consider(trouble{r, rec, rec.FirstCause})
		}
		for _, w := range r.worlds.Values() {
			consider(trouble{r, w.rec, w.rec.FirstCause})
			if n := len(w.rec.EarlierCauses); n > 0 {
				consider(trouble{r, w.rec, w.rec.EarlierCauses[n-1]})
			}
		}
	}
	return first
}

// aftermathNs is how long a program may take to notice that a peer has lost its hosts. It is the
// timeout of a collective operation in PyTorch.
const aftermathNs = 600 * second

// canExplain reports whether t is a kind of trouble that can lead to a failure in another world.
// needed is the set of roles that the failed world needs. A world of any other role explains the
// failure only if it has lost hosts shortly before.
func (t trouble) canExplain(failure trouble, needed uint64) bool {
	isNeeded := needed&t.role.setBit() != 0
	switch fault := t.cause.Fault; {
	case isMissingPath(t.cause), fault == musterv1.Cause_FAULT_PEER, fault == musterv1.Cause_FAULT_TIME_LIMIT:
		return false
	case fault == musterv1.Cause_FAULT_HOST, fault == musterv1.Cause_FAULT_PREEMPTION:
		return isNeeded || failure.cause.AtNs-t.cause.AtNs <= aftermathNs
	default:
		return isNeeded
	}
}

// needs reports whether r waits for another role, directly or through further roles.
func (r *role) needs(other *role) bool { return r.addNeededRoles(0)&other.setBit() != 0 }

// addNeededRoles returns a set of roles with all those added that r needs.
func (r *role) addNeededRoles(set uint64) uint64 {
	for _, after := range r.spec().After {
		if other := r.job.role(after.Role); set&other.setBit() == 0 {
			set = other.addNeededRoles(set | other.setBit())
		}
	}
	return set
}

// setBit returns the bit that stands for r in a set of its job's roles.
func (r *role) setBit() uint64 { return 1 << r.index }

// precedes reports whether t began before other. It did if t arrived first, unless t is an exit
// that the crash in other has caused. It also did if t arrived second, but has caused the exit in
// other.
func (t trouble) precedes(other trouble) bool {
	arrivedFirst := t.cause.Number < other.cause.Number
	if arrivedFirst && !other.wasOvertakenBy(t.role, t.world.World, t.cause) {
		return true
	}
	return t.wasOvertakenBy(other.role, other.world.World, other.cause)
}

// These are the times by which a crash may arrive after an exit that it has caused.
const (
	// lateKillNs applies to a killed program, which may first write a core dump.
	lateKillNs = 5 * second
	// lateExitNs applies to any other end. Such an end may as well be a result of the exit, so it
	// takes the blame only if their order is in doubt.
	lateExitNs = second / 4
)

// wasOvertakenBy reports whether the crash t has caused the exit c, although c arrived first and t
// second. c is a cause in the named world of role r, and may be nil.
func (t trouble) wasOvertakenBy(r *role, worldName string, c *musterv1.Cause) bool {
	crash := t.cause
	delayNs := crash.GetAtNs() - c.GetAtNs()
	switch {
	case !isErrorExit(c.GetExit()), worldName == t.world.World:
		return false
	case crash.GetNumber() <= c.Number, delayNs > lateKillNs: // t arrived first, or much later
		return false
	case exitCode(crash.Exit) == 0, !mayFollowPeer(crash, nil): // t is no crash of a rank that ran
		return false
	case !mayFollowPeer(c, r.spec().World.Restart), !mayFollowPeer(c, r.spec().JobRestart):
		return false
	case wasKilled(crash.Exit): // no lost connection leads to a kill, so the roles do not matter
		return true
	default:
		return delayNs <= lateExitNs && r.needs(t.role)
	}
}

// blameHostForJob is correctCause for a job whose worlds are ending (row 13). The new cause lies in
// a host of w, which is a world of role r. The next worlds get no pause, and a job that was failing
// restarts instead if it survives the fault of a host.
func (s *State) blameHostForJob(r *role, w *musterv1.WorldRecord, cause *musterv1.Cause) {
	j := r.job
	old := j.rec.FirstCause
	if j.rec.Episode == nil || !isProgramAtFault(old) {
		return
	}
	s.withdrawBlameFromHost(j.rec.FailedWorld, old)
	cause.AtNs, cause.AtUnixMs, cause.Number = old.AtNs, old.AtUnixMs, old.Number
	reason := s.describeTrouble(trouble{r, w, cause})
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		rec.FirstCause = cause
		rec.FailedWorld = w.World
		rec.Episode.PauseNs = 0
		if rec.End != nil {
			rec.End = failed(reason)
		}
	})
	survives := j.rec.Episode.SurvivesHost || r.restartsJob() || j.outlivesHosts()
	if j.isEnding() && survives {
		s.restartJob(j, reason)
	} else {
		s.setJobCondition(j, j.rec.Condition.Status, reason)
	}
}

// blameLateCrashForJob corrects the cause of a job whose worlds are ending (row 14). A rank of w
// has crashed before it was asked to end. If the job's cause has only overtaken that crash, the
// crash decides anew whether the job restarts, and the role of w pays.
func (s *State) blameLateCrashForJob(w *world, rec *record, exit *musterv1.Exit, text string) {
	r := s.roleInWorldLikeJob(w.rec)
	if r == nil || r.job.rec.Episode == nil {
		return
	}
	if w.rec.FirstCause != nil || exit.Lost {
		return // the crash is not the first trouble of w, or is the fault of its host
	}
	j := r.job
	cause := s.newCause(musterv1.Cause_FAULT_UNSPECIFIED, text)
	cause.Rank, cause.Machine, cause.Exit = rec.rank, rec.machine(), exit
	crash := trouble{r, w.rec, cause}
	blamedRole := j.roles[j.rec.Episode.Role]

	policy := r.jobPolicy()
	if w.rec.Spec.Restart != nil || r.canSpare(1) {
		// By itself, the crash would not have ended the job. So it becomes the cause only if the
		// role that was blamed so far needs r, and if the job then restarts. Still r pays.
		policy = crash.policyAfter(blamedRole.jobPolicy())
		if policy == nil || !blamedRole.needs(r) {
			return
		}
	}
	if !crash.wasOvertakenBy(blamedRole, j.rec.FailedWorld, j.rec.FirstCause) {
		return
	}

	s.withdrawBlameFromHost(j.rec.FailedWorld, j.rec.FirstCause)
	s.noteHostFailure(s.hostOf(w, rec.rank), w, cause)
	s.setFirstCause(w, cause)
	s.updateJob(j, func(rec *musterv1.JobRecord) { // undo the first decision
		rec.End = nil
		if j.isRestarting() {
			rec.Restarts--
		}
	})
	s.restartOrFailJob(crash, crash, policy, s.describeTrouble(crash))
}
