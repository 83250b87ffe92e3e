package fsm

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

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

// keepsMinimum reports whether w is elastic, and a role of its job will ask for hosts while it
// runs. It would never give that room back.
func (s *State) keepsMinimum(w *world) bool {
	if w.rec.Spec.GetElastic() == nil {
		return false
	}
	r, _ := s.roleOf(w.rec)
	if r == nil || r.job.isArray() {
		return false
	}
	for i, stage := range stagesOf(r.job.rec.Spec) {
		if !r.job.roles[i].progress().Started && stage&(1<<r.index) == 0 {
			return true
		}
	}
	return false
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

// whyAwaiting names the roles that a world waits for.
func (s *State) whyAwaiting(w *world) string {
	r, _ := s.roleOf(w.rec)
	return "starts when these roles are live: " + printNames(r.awaitedRoles())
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

// unsafeAddress replaces an address that a shell or a program could take for more than text. No
// host has a name in that domain (RFC 2606).
const unsafeAddress = "unsafe-address.invalid"

// addressAsText returns an address that a host has chosen, if it is a host name or an IP address.
func addressAsText(address string) string {
	if !consistsOf(address, ".-_:%") || address[0] == '-' {
		return unsafeAddress
	}
	return address
}

// programOf returns the program that the hosts of w start now. That of a replica has the present
// addresses of other roles, and the variables of its job. So agents need to know nothing of jobs.
func (s *State) programOf(w *world) *musterv1.Exec {
	r, _ := s.roleOf(w.rec)
	if r == nil {
		return w.rec.Spec.Exec
	}
	exec := proto.CloneOf(w.rec.Spec.Exec)
	for _, c := range r.spec().After {
		address, port := placeholders(c.Role)
		at := r.job.role(c.Role).progress()
		fill := func(text string) string {
			return strings.ReplaceAll(strings.ReplaceAll(text, address, addressAsText(at.Address)), port, decimal(at.Port))
		}
		for i, arg := range exec.Args {
			exec.Args[i] = fill(arg)
		}
		for _, v := range exec.Variables {
			v.Value = fill(v.Value)
		}
	}
	// Of two variables with one name, the job's comes first and stays.
	exec.Variables = append(jobVariables(w.rec.Replica), exec.Variables...)
	slices.SortStableFunc(exec.Variables, func(a, b *musterv1.Label) int { return strings.Compare(a.Key, b.Key) })
	exec.Variables = slices.CompactFunc(exec.Variables, func(a, b *musterv1.Label) bool { return a.Key == b.Key })
	return exec
}

func jobVariables(r *musterv1.Replica) []*musterv1.Label {
	variables := []*musterv1.Label{
		{Key: "MUSTER_JOB", Value: r.Job}, {Key: "MUSTER_ROLE", Value: r.Role},
		{Key: "MUSTER_REPLICA", Value: decimal(r.Number)}, {Key: "MUSTER_REPLICAS", Value: decimal(r.Replicas)},
	}
	if r.IsTask {
		variables = append(variables, &musterv1.Label{Key: "MUSTER_ARRAY_INDEX", Value: decimal(r.Number)})
	}
	return variables
}

func decimal(n uint32) string { return strconv.FormatUint(uint64(n), 10) }
