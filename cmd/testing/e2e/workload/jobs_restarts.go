package workload

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// noteCharges notes the restarts that the roles and the living worlds of a job have used.
func (s *set) noteCharges(j *musterv1.JobView, living []*musterv1.WorldView) {
	if s.charges == nil {
		s.charges = map[string]uint32{}
	}
	for _, r := range j.Roles {
		s.charges[r.Name] = max(s.charges[r.Name], r.Restarts)
	}
	for _, w := range living {
		if w.Replica.GetJob() == j.Job {
			s.charges[w.World] = max(s.charges[w.World], w.Restarts)
		}
	}
}

// checkRestarts checks that only its own crashes use the restarts of a role or of its worlds.
func (u *submitter) checkRestarts(runs []Run) {
	for _, name := range slices.Sorted(maps.Keys(u.sets)) {
		s := u.sets[name]
		crashes := map[string]uint32{}
		for _, run := range runs {
			if run.Job == name && run.End == Crashed {
				crashes[run.World]++
				crashes[s.roleOf(run.World).GetName()]++
			}
		}
		for _, payer := range slices.Sorted(maps.Keys(s.charges)) {
			if used := s.charges[payer]; used > crashes[payer] {
				u.record.Failf(Restarts, time.Now(), []string{name}, "%s of job %s has used %d restarts after %d failures of its programs",
					payer, name, used, crashes[payer])
			}
		}
		if check, text := u.judgeEnd(s, crashes, runs); text != "" {
			u.record.Failf(check, time.Now(), []string{name}, "job %s %s: %s", name, text, s.last.Condition.Reason)
		}
	}
}

// judgeEnd returns what is wrong with the end of a job, as poolHistory.judge does for a world.
func (u *submitter) judgeEnd(s *set, crashes map[string]uint32, runs []Run) (_ Check, text string) {
	role, life := s.roleOf(s.last.GetFailedWorld()), Span{s.created.Add(-u.pool.lease), time.Now()}
	budget := max(role.GetJobRestarts(), role.GetWorld().GetRestart().GetMaxRestarts())
	switch status, n := s.last.GetCondition().GetStatus(), crashes[role.GetName()]; {
	case status == musterv1.Status_STATUS_STOPPED && len(u.pool.asked(s.Job, life, toStop)) == 0:
		return Outcome, "has stopped without a request"
	case status != musterv1.Status_STATUS_FAILED:
	case role == nil && len(s.After) > 0: // the job that it has waited for has failed
	case s.last.FirstCause.GetFault() == musterv1.Cause_FAULT_TIME_LIMIT:
		if role.World.TimeLimitNs == 0 {
			return Outcome, "has no time limit"
		}
	case budget > 0 && n <= budget && !s.blamesHostForOtherRole(role):
		return Restarts, fmt.Sprintf("has given up after %d failures of %s, with %d restarts", n, role.Name, budget)
	case n == 0 && !u.pool.jobLostHost(s.Job, runs, life):
		return Outcome, "has failed, but neither its programs nor its hosts have"
	}
	return "", ""
}

// blamesHostForOtherRole reports whether a job names a host of one role, and has ended because
// another role has failed that must not run again. The restarts of the first cannot save that job,
// unless they are restarts of the whole job.
func (s *set) blamesHostForOtherRole(blamed *musterv1.RoleSpec) bool {
	if s.last.FirstCause.GetFault() != musterv1.Cause_FAULT_HOST || blamed.JobRestarts > 0 {
		return false
	}
	for i, role := range s.Roles {
		runsOnce := role.World.Restart == nil && role.JobRestarts == 0
		if runsOnce && s.last.Roles[i].Failed > 0 {
			return true
		}
	}
	return false
}

// roleOf returns the role of a world; nil if there is none.
func (s *set) roleOf(world string) *musterv1.RoleSpec {
	for _, role := range s.Roles {
		if strings.HasPrefix(world, strings.TrimSuffix(fsm.ReplicaName(s.JobSpec, role, 0), "0")) {
			return role
		}
	}
	return nil
}
