package fsm

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// RoleTies is how a role depends on the others of its job. Each set has one bit for each role.
type RoleTies struct {
	// Self is the role itself, and Awaits those that must be live before it, also through others.
	Self, Awaits uint64
	// Partners may never end unless this role runs: those that start with it, await it or are awaited
	// by it, and servers, which only end with the job.
	Partners uint64
}

// PoolRole is the role of a world as the scheduler sees it. It is zero unless the world can give
// way with its job.
type PoolRole struct {
	RoleTies
	// Needed is how many replicas must run for the job to go on; MaxReplicas means all.
	Needed  uint32
	WasLive bool
	// Restarts is true if a failure can start the world again, by itself or with its job.
	Restarts bool
}

// tiesOf returns the ties of each role.
func tiesOf(spec *musterv1.JobSpec) []RoleTies {
	ties, stages, ending := make([]RoleTies, len(spec.Roles)), stagesOf(spec), primaryRoles(spec)
	for i, role := range spec.Roles {
		ties[i].Self, ending = 1<<i, ending|stages[i]
		for _, c := range role.After {
			if c.Until == untilLive {
				ties[i].Awaits |= 1 << roleIndex(spec, c.Role)
			}
		}
	}
	for k := range ties { // Warshall's transitive closure
		for i := range ties {
			if ties[i].Awaits&ties[k].Self != 0 {
				ties[i].Awaits |= ties[k].Awaits
			}
		}
	}
	for i := range ties {
		for k, other := range ties {
			if stages[k] == stages[i] || other.Awaits&ties[i].Self != 0 || ending&other.Self == 0 {
				ties[i].Partners |= other.Self | other.Awaits
			}
		}
	}
	return ties
}

// primaryRoles returns the set of roles whose completion completes a job.
func primaryRoles(spec *musterv1.JobSpec) (set uint64) {
	for i, role := range spec.Roles {
		if len(spec.Primary) == 0 || slices.Contains(spec.Primary, role.Name) {
			set |= 1 << i
		}
	}
	return set
}

// RolesAfterEnd returns the roles of a valid job that never start, since they wait until all its
// primary roles have completed.
func RolesAfterEnd(spec *musterv1.JobSpec) (names []string) {
	primary := primaryRoles(spec)
	for i, stage := range stagesOf(spec) {
		if primary&^stage == 0 {
			names = append(names, spec.Roles[i].Name)
		}
	}
	return names
}

func (s *State) poolRole(w *world) PoolRole {
	r, _ := s.roleOf(w.rec)
	if r == nil || r.job.isArray() || !r.job.follows(jobsGiveWay) {
		return PoolRole{}
	}
	pr := PoolRole{RoleTies: r.job.ties[r.index], Needed: MaxReplicas, WasLive: r.progress().WasLive}
	pr.Restarts = w.rec.Spec.GetRestart() != nil || r.job.asksForRestarts()
	if pr.WasLive && r.spec().MinReplicas != nil {
		pr.Needed = r.least()
	}
	return pr
}

// roleChanged lets the scheduler read the PoolRole of each world of r again.
func (s *State) roleChanged(r *role) {
	for _, w := range r.worlds.Values() {
		s.worldChanged(w)
	}
}
