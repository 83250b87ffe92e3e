package fsm

import (
	"cmp"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// A role is admitted when the roles that must complete before it have done so. Roles that are
// admitted together form a gang. If one of them waits until another is live, its worlds hold their
// hosts meanwhile and get no orders.

// startRoles creates the worlds of the roles that are admitted now, and of added replicas.
func (s *State) startRoles(j *job) {
	admitted, worlds := j.admitted(), uint32(0)
	for _, r := range admitted {
		worlds += r.size
	}
	if len(admitted) > 0 {
		s.updateJob(j, func(rec *musterv1.JobRecord) {
			for _, r := range admitted {
				rec.Roles[r.index].Started = true
			}
		})
		for _, w := range j.worlds() {
			s.worldChanged(w) // see keepsMinimum
		}
	}
	gang := uint64(0)
	if worlds > 1 {
		gang = s.draw()
	}
	for _, r := range j.roles {
		own := gang
		if _, isAdded := r.nextWaiting(); isAdded && !slices.Contains(admitted, r) {
			own = s.openGang(r)
		}
		for position, ok := r.nextWaiting(); ok && r.progress().Started; position, ok = r.nextWaiting() {
			if !s.createReplica(r, position, own) {
				return
			}
		}
	}
}

// openGang returns the gang in which a role still waits, so that added replicas wait with it; else
// 0. The gang loses its claims, which would be too small.
func (s *State) openGang(r *role) uint64 {
	for _, w := range r.worlds.Values() {
		if w.rec.Gang != 0 {
			s.dropClaims(w)
			return w.rec.Gang
		}
	}
	return 0
}

// admitted returns the roles that have not started, and need wait for no completion.
func (j *job) admitted() (roles []*role) {
	if !slices.ContainsFunc(j.roles, func(r *role) bool { return !r.progress().Started }) {
		return nil
	}
	complete := uint64(0)
	for i, r := range j.roles {
		if r.isComplete() {
			complete |= 1 << i
		}
	}
	for i, stage := range stagesOf(j.rec.Spec) {
		if r := j.roles[i]; !r.progress().Started && stage&^complete == 0 {
			roles = append(roles, r)
		}
	}
	return roles
}

// createReplica creates the world at a position. If the cluster no longer allows that world, it
// fails the job and returns false.
func (s *State) createReplica(r *role, position uint32, gang uint64) bool {
	j, number := r.job.rec, r.numberAt(position)
	u, chosen := s.upsertOfRole(j.Team, j.Spec, r.spec())
	u.Spec.World = ReplicaName(j.Spec, r.spec(), number)
	if out := cmp.Or(s.checkSpec(u.Spec), s.checkMemberShare(hostedRanks(u.Spec))); out != nil {
		s.stopJob(r.job, failed("cannot create world "+u.Spec.World+": "+out.GetRefusal().Message), 0)
		return false
	}
	labels, _ := withLabels(u.Spec.World, nil, r.spec().Labels)
	w := s.addNewWorld(u.Spec.World, s.core.Number, u.Spec)
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Replica = &musterv1.Replica{
			Job: j.Spec.Job, Generation: j.Generation, Role: r.spec().Name, Number: number, Replicas: r.size, IsTask: r.job.isArray(),
		}
		rec.Owner, rec.UnixUser, rec.OwnerSerial, rec.Unprivileged = j.Owner, j.UnixUser, j.OwnerSerial, j.Unprivileged
		rec.Requeues = j.Requeues
		rec.Labels, rec.ProcsPerHostChosen, rec.Gang, rec.AwaitsRoles = labels, chosen, gang, len(r.awaitedRoles()) > 0
	})
	s.emitCreated(w, u.Spec)
	s.inherit(r, w)
	r.link(position, w)
	return true
}

// noteProgress stores the address of a role, and whether it has been live.
func (s *State) noteProgress(r *role) {
	if position, w, ok := r.worlds.Min(); ok {
		s.noteAddress(r, position, w.rec)
	}
	if !r.progress().Started || r.progress().WasLive {
		return
	}
	ready := r.tally.all()
	r.worlds.Scan(func(_ uint32, w *world) bool {
		if w.rec.Condition.Status == musterv1.Status_STATUS_LIVE {
			ready++
		}
		return w.rec.Condition.Status == musterv1.Status_STATUS_LIVE
	})
	if ready == r.size {
		s.updateJob(r.job, func(rec *musterv1.JobRecord) { rec.Roles[r.index].WasLive = true })
		s.roleChanged(r)
	}
}

// noteAddress stores the address of a world as that of its role, if it is the first living one.
func (s *State) noteAddress(r *role, position uint32, w *musterv1.WorldRecord) {
	first, _, _ := r.worlds.Min()
	isNew := r.progress().Address != w.MasterAddress || r.progress().Port != w.MasterPort
	if position != first || r.job.isArray() || w.MasterAddress == "" || w.MasterPort == 0 || !isNew {
		return
	}
	s.updateJob(r.job, func(rec *musterv1.JobRecord) {
		rec.Roles[r.index].Address, rec.Roles[r.index].Port = w.MasterAddress, w.MasterPort
	})
}

// awaitedRoles returns the names of the roles that keep the worlds of r from starting now. Once a
// role has been live, only the replica that has its address counts.
func (r *role) awaitedRoles() (names []string) {
	for _, c := range r.spec().After {
		other := r.job.role(c.Role)
		_, first, lives := other.worlds.Min()
		isLive := other.progress().WasLive && (!lives || first.rec.Condition.Status == musterv1.Status_STATUS_LIVE)
		if !isLive && !other.isComplete() {
			names = append(names, c.Role)
		}
	}
	return names
}

// awaitRoles holds back an attempt of w while a role that it waits for restarts. Otherwise it would
// spend its own restarts on an address at which no process listens.
func (s *State) awaitRoles(w *world) {
	if r, _ := s.roleOf(w.rec); r != nil && len(r.awaitedRoles()) > 0 {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.AwaitsRoles = true })
	}
}

// releaseReplicas starts the worlds of r that no longer wait for other roles. Their start timeouts
// begin now.
func (s *State) releaseReplicas(r *role) {
	if len(r.spec().After) == 0 || len(r.awaitedRoles()) > 0 {
		return
	}
	for _, w := range r.worlds.Values() {
		if !w.rec.AwaitsRoles {
			continue
		}
		s.updateWorld(w, func(rec *musterv1.WorldRecord) {
			rec.AwaitsRoles, rec.AttemptSinceNs = false, s.core.ClockNs
			if isStarting(rec.Condition) {
				rec.LostNs = s.lostNs(rec)
				rec.Condition.SinceNs, rec.Condition.SinceUnixMs, rec.StartUsedNs = s.core.ClockNs, s.entry.wallMs, 0
			}
		})
		s.armTimer(TimerStart, w.rec)
		s.scheduleSpawns(w)
		s.touch(w)
	}
}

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
