package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// The programs of a job talk to each other, so one failure leads to others. Only the first counts.

// aftermathNs is how long a program may take to notice that a peer has lost its hosts. It is the
// timeout of a collective operation in PyTorch.
const aftermathNs = 600 * second

// trouble is a cause in a living or ended world of a role.
type trouble struct {
	role  *role
	world *musterv1.WorldRecord
	cause *musterv1.Cause
}

// troubleOf returns the trouble of a world. Its role is nil unless its job shares the rules.
func (s *State) troubleOf(w *musterv1.WorldRecord) trouble {
	return trouble{s.sharingRole(w), w, w.FirstCause}
}

func (t trouble) String() string {
	if t.cause.Fault == musterv1.Cause_FAULT_UNSPECIFIED || t.cause.Fault == musterv1.Cause_FAULT_TIME_LIMIT {
		return fmt.Sprintf("world %s failed: %s", t.world.World, t.cause.Text)
	}
	return fmt.Sprintf("world %s was interrupted: %s", t.world.World, t.cause.Text)
}

// firstTrouble returns the trouble that has led to the loss of a replica, and the policy by which
// the job goes on. That is nil if the job fails.
func (s *State) firstTrouble(loss trouble) (first trouble, _ *musterv1.RestartPolicy) {
	first = loss
	for _, r := range loss.role.job.roles {
		failing := slices.DeleteFunc(r.worlds.Values(), func(w *world) bool {
			return w.rec.FirstCause == nil || w.rec.Dismissed || w.rec.EndAsked || w.rec.End == nil && w.hostless == 0
		})
		for _, w := range failing {
			if t := s.troubleOf(w.rec); !r.canSpare(uint32(len(failing))) && t.precedes(first) {
				first = t
			}
		}
	}
	policy := first.role.jobPolicy()
	if first.cause.Fault != musterv1.Cause_FAULT_UNSPECIFIED {
		policy = cmp.Or(policy, loss.role.jobPolicy())
		isHealing := first != loss && first.world.End == nil
		if policy == nil && isHealing && first.role.job.outlivesHosts() {
			policy = first.world.Spec.Restart
		}
		return first, policy
	}
	if t := s.troubleBefore(first, policy); t != first && t.policyAfter(policy) != nil {
		return t, t.policyAfter(policy)
	}
	return first, policy
}

// policyAfter returns the policy by which t restarts its job, if it has brought down a role with
// some policy. New worlds have new budgets, so a world that heals by itself must pay here.
func (t trouble) policyAfter(policy *musterv1.RestartPolicy) *musterv1.RestartPolicy {
	if policy == nil {
		return t.role.jobPolicy()
	}
	return cmp.Or(t.role.jobPolicy(), t.world.Spec.Restart, policy)
}

// mayFollowPeer reports whether a cause can be the result of a broken connection.
func mayFollowPeer(c *musterv1.Cause, policy *musterv1.RestartPolicy) bool {
	return c.GetFault() == musterv1.Cause_FAULT_UNSPECIFIED && c.GetMachine() != "" && !wasNotStarted(c.Exit) &&
		!slices.Contains(policy.GetGiveUpOn(), exitCode(c.Exit))
}

// troubleBefore returns the first trouble of another world that explains t; else t. It must have
// begun during the same attempt, so it excuses a world only once.
func (s *State) troubleBefore(t trouble, policy *musterv1.RestartPolicy) trouble {
	if !mayFollowPeer(t.cause, policy) {
		return t
	}
	first, needed, begun := t, t.role.upstream(0), max(t.world.Created, t.world.AttemptNumber)
	consider := func(r *role, w *musterv1.WorldRecord, c *musterv1.Cause) {
		if c.GetNumber() <= begun || c.AtNs < t.world.AttemptSinceNs || w == t.world || isMissing(c) || !(trouble{r, w, c}).precedes(first) {
			return
		}
		lostHosts := c.Fault == musterv1.Cause_FAULT_HOST || c.Fault == musterv1.Cause_FAULT_PREEMPTION
		isNeeded := needed&(1<<r.index) != 0 && c.Fault != musterv1.Cause_FAULT_PEER && c.Fault != musterv1.Cause_FAULT_TIME_LIMIT
		if isNeeded || lostHosts && t.cause.AtNs-c.AtNs <= aftermathNs {
			first = trouble{r, w, c}
		}
	}
	var ended map[*role]map[uint32]*musterv1.WorldRecord
	if slices.ContainsFunc(t.role.job.roles, func(r *role) bool { return r.tally.lost() > 0 }) {
		ended = s.endedReplicas(t.role.job) // visits all ended worlds
	}
	for _, r := range t.role.job.roles {
		for _, w := range sorted(ended[r]) {
			consider(r, w, w.FirstCause)
		}
		for _, w := range r.worlds.Values() {
			consider(r, w.rec, w.rec.FirstCause)
			if n := len(w.rec.EarlierCauses); n > 0 {
				consider(r, w.rec, w.rec.EarlierCauses[n-1])
			}
		}
	}
	return first
}

// upstream adds the roles that r waits for, also through others, to a set with one bit for each.
func (r *role) upstream(set uint64) uint64 {
	for _, c := range r.spec().After {
		if other := r.job.role(c.Role); set&(1<<other.index) == 0 {
			set = other.upstream(set | 1<<other.index)
		}
	}
	return set
}

func (r *role) needs(other *role) bool { return r.upstream(0)&(1<<other.index) != 0 }

// blamePeer spares the restarts of w if another world of its job explains its failure.
func (s *State) blamePeer(w *world) {
	t, policy := s.troubleOf(w.rec), w.rec.Spec.GetRestart()
	if t.role == nil || policy == nil || !mayFollowPeer(t.cause, policy) || !s.needsSilentHost(t.role) && s.troubleBefore(t, policy) == t {
		return
	}
	s.clearHost(w.rec, t.cause)
	cause := proto.CloneOf(t.cause)
	cause.Fault = musterv1.Cause_FAULT_PEER
	s.blame(w, cause)
}

// needsSilentHost reports whether the address of a role that r waits for is on a host that has
// missed two reports. A program that cannot connect would use all its restarts within one lease.
func (s *State) needsSilentHost(r *role) bool {
	return slices.ContainsFunc(r.spec().After, func(c *musterv1.RoleCondition) bool {
		_, w, lives := r.job.role(c.Role).worlds.Min()
		if !lives {
			return false
		}
		h := s.hostOf(w, 0)
		return h != nil && s.core.ClockNs-s.lastReport.at(h.slot) > 2*s.hostRecord(h).timeouts.GetReportIntervalNs()
	})
}

// clearHost withdraws the failure of a program from its host, since the trouble began elsewhere.
func (s *State) clearHost(w *musterv1.WorldRecord, c *musterv1.Cause) {
	if h := s.pool.byName[c.Machine]; h != nil && c.Fault == musterv1.Cause_FAULT_UNSPECIFIED {
		s.withdrawFailure(h, &world{rec: w}, c.AtNs)
	}
}

// refund takes back the restarts that w has used for failures that began elsewhere in its job.
func (s *State) refund(w *world, isResult func(*musterv1.Cause) bool) {
	for i, c := range w.rec.EarlierCauses {
		if w.rec.Restarts > 0 && isResult(c) && c.Number > w.rec.Created && mayFollowPeer(c, nil) {
			s.clearHost(w.rec, c)
			s.updateWorld(w, func(rec *musterv1.WorldRecord) {
				rec.EarlierCauses[i].Fault = musterv1.Cause_FAULT_PEER
				rec.Restarts, rec.Counted = rec.Restarts-1, rec.Counted[:max(0, len(rec.Counted)-1)]
			})
		}
	}
}

// blameJobOnHost is correctCause for a job whose worlds are ending: the fault lies in a host of w.
func (s *State) blameJobOnHost(r *role, w *world, cause *musterv1.Cause) {
	j, c := r.job, r.job.rec.FirstCause
	if j.rec.Episode == nil || c.Fault != musterv1.Cause_FAULT_UNSPECIFIED {
		return
	}
	s.clearHost(&musterv1.WorldRecord{World: j.rec.FailedWorld}, c)
	cause.AtNs, cause.AtUnixMs, cause.Number = c.AtNs, c.AtUnixMs, c.Number
	reason := trouble{r, w.rec, cause}.String()
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		if rec.FirstCause, rec.FailedWorld, rec.Episode.PauseNs = cause, w.rec.World, 0; rec.End != nil {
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
