package workload

import (
	"maps"
	"slices"
	"strings"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// sharedRules is the version of the rules from which on new jobs restart as worlds do.
const sharedRules = 3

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
func (h *jobHistory) checkRestarts(runs []Run) {
	for _, name := range slices.Sorted(maps.Keys(h.sets)) {
		s := h.sets[name]
		if s.Array != nil || s.rules < sharedRules {
			continue
		}
		crashes := map[string]uint32{}
		for _, run := range runs {
			if run.Job == name && run.End == Crashed {
				crashes[run.World]++
				crashes[s.roleOf(run.World).GetName()]++
			}
		}
		for _, payer := range slices.Sorted(maps.Keys(s.charges)) {
			if used := s.charges[payer]; used > crashes[payer] {
				h.record.Failf(Restarts, time.Now(), []string{name}, "%s of job %s has used %d restarts after %d failures of its programs",
					payer, name, used, crashes[payer])
			}
		}
		role, end := s.roleOf(s.last.GetFailedWorld()), s.last.GetCondition()
		if end.GetStatus() == musterv1.Status_STATUS_FAILED && role.GetJobRestarts() > 0 && crashes[role.Name] <= role.JobRestarts {
			h.record.Failf(Restarts, time.Now(), []string{name}, "job %s has given up after %d failures of %s, with %d restarts: %s",
				name, crashes[role.Name], role.Name, role.JobRestarts, end.Reason)
		}
	}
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
