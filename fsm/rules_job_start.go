package fsm

import (
	"cmp"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// This file starts the roles of a job. A role can wait until other roles have completed, or until
// they are live (RoleSpec.after). It starts in three steps, which settleRoles takes:
//
//  1. The role is admitted when all roles are complete whose completion it awaits, directly or
//     through other roles. Until then it has no worlds (admitRoles).
//  2. Each replica gets a world (createReplica). The worlds of the roles that are admitted together
//     form a gang, so they get their hosts together or not at all.
//  3. The ranks start when the roles that must be live are live or complete. Until then the worlds
//     keep their hosts, get no orders, and have no start timeout (startAwaitingReplicas).
//
// A role is live once all its replicas without an outcome have been Live at the same time
// (noteRoleProgress). After that only its first living replica counts, since that replica has the
// address which other roles use. While it is not Live, the worlds that await the role may run on,
// but the ranks of a new attempt wait (awaitRoles).
//
// For example, a client awaits a server with 2 replicas. All 3 worlds get hosts together, and the
// client starts when both servers are Live. Its next attempt waits if server 0 is restarting, but
// not for server 1. After a restart of the job it waits for both again.
//
// Replicas that a request adds later join the gang of their role if that gang still waits for
// hosts. Otherwise each of them waits by itself. An array uses only createReplica, without a gang.
//
// The end of the file describes the roles for the scheduler.
//
// See jobs_roles.txt and jobs_room.txt in testdata, and jobs_give_way.txt for the scheduler's part.

// startRoles admits the roles that are next, and creates the worlds of their replicas. It also
// creates the worlds of replicas that were added to roles that have started.
func (s *State) startRoles(j *job) {
	admitted := j.rolesToAdmit()
	gang := s.admitRoles(j, admitted)
	for _, r := range j.roles {
		gangOfRole := gang
		_, hasWaiting := r.nextWaiting()
		if hasWaiting && !slices.Contains(admitted, r) {
			gangOfRole = s.widenWaitingGang(r)
		}
		ok := s.createWaitingReplicas(r, gangOfRole)
		if !ok {
			return
		}
	}
}

// rolesToAdmit returns the roles that have not started, and have no completion left to wait for.
func (j *job) rolesToAdmit() (roles []*role) {
	if !slices.ContainsFunc(j.roles, func(r *role) bool { return !r.progress().Started }) {
		return nil
	}
	complete := uint64(0) // has one bit for each role
	for i, r := range j.roles {
		if r.isComplete() {
			complete |= 1 << i
		}
	}
	for i, mustComplete := range stagesOf(j.rec.Spec) {
		r := j.roles[i]
		if !r.progress().Started && mustComplete&^complete == 0 {
			roles = append(roles, r)
		}
	}
	return roles
}

// admitRoles marks some roles of j as started, and returns a new gang for their worlds. It returns
// 0 if they have fewer than two replicas in all.
func (s *State) admitRoles(j *job, admitted []*role) (gang uint64) {
	if len(admitted) == 0 {
		return 0
	}
	replicas := uint32(0)
	for _, r := range admitted {
		replicas += r.size
	}
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		for _, r := range admitted {
			rec.Roles[r.index].Started = true
		}
	})
	// An elastic world leaves room for roles that have yet to start (see keepsMinimum), so the
	// scheduler must read the worlds of j again.
	for _, w := range j.worlds() {
		s.worldChanged(w)
	}
	if replicas > 1 {
		return s.draw()
	}
	return 0
}

// widenWaitingGang returns the gang in which r still waits for hosts, so that added replicas wait
// with it. That gang loses its claims, which would be too small. Without a gang the result is 0.
func (s *State) widenWaitingGang(r *role) uint64 {
	for _, w := range r.worlds.Values() {
		if w.rec.Gang != 0 {
			s.dropGangClaims(w)
			return w.rec.Gang
		}
	}
	return 0
}

// createWaitingReplicas creates a world for each waiting replica of r, if r has started. It returns
// false if a world could not be created, which fails the job.
func (s *State) createWaitingReplicas(r *role, gang uint64) bool {
	for {
		position, hasWaiting := r.nextWaiting()
		if !hasWaiting || !r.progress().Started {
			return true
		}
		created := s.createReplica(r, position, gang)
		if !created {
			return false
		}
	}
}

// createReplica creates the world of the replica or task at a position. If the cluster no longer
// allows that world, it fails the job and returns false. Gang 0 means none.
func (s *State) createReplica(r *role, position uint32, gang uint64) bool {
	jobRec := r.job.rec
	number := r.numberAt(position)
	terms := s.termsOf(r.job)
	upsert, procsPerHostChosen := s.upsertOfRole(terms, jobRec.Spec, r.spec())
	spec := upsert.Spec
	spec.World = ReplicaName(jobRec.Spec, r.spec(), number)
	invalid := checkSpecUnder(spec, terms.Timeouts, terms.GraceNs)
	if out := cmp.Or(invalid, s.checkMemberShare(hostedRanks(spec))); out != nil {
		s.stopJob(r.job, failed(s.jobText("cannot create world %s: %s", spec.World, out.GetRefusal().Message)), 0)
		return false
	}
	labels, _ := withLabels(spec.World, nil, r.spec().Labels) // checkJobSpec has accepted them.
	awaited := r.unreadyRolesInAfter()
	if len(jobRec.Failures) > 0 || r.job.follows(rolesAwaitPulls) {
		awaited = r.awaitedByRestart()
	}
	w := s.addNewWorld(spec.World, s.core.Number, spec)
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Replica = &musterv1.Replica{
			Job:        jobRec.Spec.Job,
			Generation: jobRec.Generation,
			Role:       r.spec().Name,
			Number:     number,
			Replicas:   r.size,
			IsTask:     r.job.isArray(),
		}
		rec.Owner = jobRec.Owner
		rec.UnixUser = jobRec.UnixUser
		rec.OwnerSerial = jobRec.OwnerSerial
		rec.Unprivileged = jobRec.Unprivileged
		rec.FromNonAdmin = jobRec.FromNonAdmin
		rec.AccountId = jobRec.AccountId
		if r.job.follows(worldsKnowTheirOrigin) {
			rec.Rules = jobRec.Rules
		}
		rec.Requeues = jobRec.Requeues
		rec.PriorityByAllowance = jobRec.PriorityByAllowance
		rec.Labels = labels
		rec.ProcsPerHostChosen = procsPerHostChosen
		rec.Gang = gang
		rec.Deferral = jobRec.Deferral
		rec.AwaitsRoles = len(awaited) > 0
	})
	s.applyTerms(w, terms)
	s.emitCreated(w, spec)
	s.inheritPastOfRole(r, w)
	next := r.nextTask()
	r.indexWorld(position, w)
	s.passTurnOfArray(r, next)
	s.joinMoveOfJob(w)
	return true
}

// Roles that wait until others are live.

// noteRoleProgress stores the address of a role. It also marks the role as live when each of its
// replicas counts as Live or has an outcome.
func (s *State) noteRoleProgress(r *role) {
	if position, w, ok := r.worlds.Min(); ok {
		s.noteRoleAddress(r, position, w.rec)
	}
	if !r.progress().Started || r.progress().WasLive {
		return
	}
	ready := r.tally.all()
	r.worlds.Scan(func(_ uint32, w *world) (more bool) {
		if !w.countsAsLive() {
			return false
		}
		ready++
		return true
	})
	if ready == r.size {
		s.updateJob(r.job, func(rec *musterv1.JobRecord) { rec.Roles[r.index].WasLive = true })
		s.roleChanged(r)
	}
}

// noteRoleAddress stores the address of a world as the address of its role, if the world is the
// first replica in r.worlds. The role keeps its last address while that world has none. An array
// has no address.
func (s *State) noteRoleAddress(r *role, position uint32, w *musterv1.WorldRecord) {
	first, _, _ := r.worlds.Min()
	if position != first || r.job.isArray() {
		return
	}
	hasAddress := w.MasterAddress != "" && w.MasterPort != 0
	isNew := r.progress().Address != w.MasterAddress || r.progress().Port != w.MasterPort
	if !hasAddress || !isNew {
		return
	}
	s.updateJob(r.job, func(rec *musterv1.JobRecord) {
		rec.Roles[r.index].Address, rec.Roles[r.index].Port = w.MasterAddress, w.MasterPort
	})
}

// awaitedRoles returns the names of the roles that keep the worlds of r from starting now.
func (r *role) awaitedRoles() []string { return append(r.unreadyRolesInAfter(), r.heldBackPeers()...) }

// awaitedByRestart returns those of awaitedRoles that delay the orders of a new attempt. A role
// with an image pulls first, and waits for its peers at its release.
func (r *role) awaitedByRestart() []string {
	if hasImage(r.spec().World) {
		return r.unreadyRolesInAfter()
	}
	return r.awaitedRoles()
}

// unreadyRolesInAfter returns the roles in the `after` of r that are neither live nor complete.
func (r *role) unreadyRolesInAfter() (names []string) {
	for _, after := range r.spec().After {
		other := r.job.role(after.Role)
		if !other.isLiveNow() && !other.isComplete() {
			names = append(names, after.Role)
		}
	}
	return names
}

// isLiveNow reports whether other roles can rely on r now. Once r has been live, only the replica
// that has its address counts.
func (r *role) isLiveNow() bool {
	if !r.progress().WasLive {
		return false
	}
	_, first, hasWorld := r.worlds.Min()
	return !hasWorld || first.countsAsLive()
}

// awaitRoles delays an attempt of w while a role that it awaits is restarting. Otherwise w would
// spend its own restarts on an address at which no process listens.
func (s *State) awaitRoles(w *world) {
	if r, _ := s.roleOf(w.rec); r != nil && len(r.awaitedByRestart()) > 0 {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.AwaitsRoles = true })
	}
}

// startAwaitingReplicas starts the worlds of r that have waited for other roles, once no such role
// is left. Their attempts and their start timeouts begin now.
func (s *State) startAwaitingReplicas(r *role) {
	mayAwait := len(r.spec().After) > 0 || slices.ContainsFunc(r.job.roles, r.isPeerWithImage)
	if !mayAwait || len(r.awaitedRoles()) > 0 {
		return
	}
	for _, w := range r.worlds.Values() {
		if !w.rec.AwaitsRoles {
			continue
		}
		s.updateWorld(w, func(rec *musterv1.WorldRecord) {
			rec.AwaitsRoles = false
			s.renewStartTimeout(rec)
		})
		s.armTimer(TimerStart, w.rec)
		s.scheduleSpawns(w)
		s.touch(w)
	}
}

// Roles as the scheduler sees them. A job can have hosts for some roles and lack hosts for others.
// The scheduler uses these facts to decide whether that job is stuck, and which worlds give way.

// PoolRole is the role of a world as the scheduler sees it. It is zero unless the world can give
// way with its job.
type PoolRole struct {
	RoleTies
	// Needed is how many replicas must run for the job to go on; MaxReplicas means all.
	Needed uint32
	// WasLive is true if the role has been live since the job last started or restarted.
	WasLive bool
	// Restarts is true if a failure can start the world again, by itself or with its job.
	Restarts bool
}

// RoleTies is how a role depends on the other roles of its job. Each field is a set, with one bit
// for each role.
type RoleTies struct {
	// Self is the role itself. Awaits has the roles that must be live before it, directly or through
	// other roles.
	Self, Awaits uint64
	// Partners has the roles that may never end unless this role runs. They start with it, await it
	// or are awaited by it. Or they are servers, which only end with the job.
	Partners uint64
}

// poolRole returns the role of w for the scheduler. A role needs all its replicas until it has been
// live, and min_replicas of them after that.
func (s *State) poolRole(w *world) PoolRole {
	r, _ := s.roleOf(w.rec)
	if r == nil || r.job.isArray() || !r.job.follows(jobsGiveWay) {
		return PoolRole{}
	}
	pr := PoolRole{
		RoleTies: r.job.ties[r.index],
		Needed:   MaxReplicas,
		WasLive:  r.progress().WasLive,
		Restarts: w.rec.Spec.GetRestart() != nil || r.job.asksForRestarts(),
	}
	if pr.WasLive && r.spec().MinReplicas != nil {
		pr.Needed = r.minReplicas()
	}
	return pr
}

// roleChanged lets the scheduler read the PoolRole of each world of r again.
func (s *State) roleChanged(r *role) {
	for _, w := range r.worlds.Values() {
		s.worldChanged(w)
	}
}

// tiesOf returns the ties of each role of a job.
func tiesOf(spec *musterv1.JobSpec) []RoleTies {
	ties := make([]RoleTies, len(spec.Roles))
	stages := stagesOf(spec)
	// A role is expected to complete if it is primary, or if another role awaits its completion. Any
	// other role is a server.
	completing := primaryRoles(spec)
	for i, role := range spec.Roles {
		ties[i].Self = 1 << i
		completing |= stages[i]
		for _, after := range role.After {
			if after.Until == untilLive {
				ties[i].Awaits |= 1 << roleIndex(spec, after.Role)
			}
		}
	}
	// Warshall's transitive closure adds the roles that are awaited through others.
	for k := range ties {
		for i := range ties {
			if ties[i].Awaits&ties[k].Self != 0 {
				ties[i].Awaits |= ties[k].Awaits
			}
		}
	}
	// Each partner brings the roles that it awaits. A role starts with itself, so it brings its own.
	for i := range ties {
		for k, other := range ties {
			startsTogether := stages[k] == stages[i]
			awaitsThisRole := other.Awaits&ties[i].Self != 0
			isServer := completing&other.Self == 0
			if startsTogether || awaitsThisRole || isServer {
				ties[i].Partners |= other.Self | other.Awaits
			}
		}
	}
	return ties
}

// primaryRoles returns the set of roles whose completion completes a job, with one bit for each.
func primaryRoles(spec *musterv1.JobSpec) (set uint64) {
	for i, role := range spec.Roles {
		if len(spec.Primary) == 0 || slices.Contains(spec.Primary, role.Name) {
			set |= 1 << i
		}
	}
	return set
}
