package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file has what the leader reads to plan the pool, and to describe its queue.
//
// The scheduler (system/scheduler) plans on a copy of the pool, without the state's lock:
//
//  1. A new scheduler reads all hosts and worlds that WholePool names.
//  2. After that it reads only what the PoolChanges of each entry name, with PoolHost, PoolWorld
//     and TeamRecords.
//  3. It proposes its plan, which rules_pool_placement.go checks against the state.
//
// The values that these functions return never change, so the scheduler may keep them. Its copy can
// be behind the state. That is safe, since the state refuses a plan that does not fit.
//
// The order of the queue exists only at the leader. The last section has the facts from the state
// that the leader needs to tell callers why their worlds wait.
//
// place_stale.txt, place_failover.txt and hosts_waiting.txt in testdata show a scheduler at work.

// Schedules reports whether the rules leave placement to the leader's scheduler.
func (s *State) Schedules() bool { return s.follows(LeaderSchedules) }

// WholePool returns changes that name all hosts and worlds.
func (s *State) WholePool() PoolChanges {
	return PoolChanges{Hosts: unsortedKeys(s.pool.hosts), Worlds: s.generations.Keys(), Rules: true}
}

// TeamRecords returns the teams that have limits, sorted by name.
func (s *State) TeamRecords() []*musterv1.TeamRecord { return s.teams.Values() }

// PoolHost is a host as the scheduler sees it. Nothing in it changes.
type PoolHost struct {
	Record *musterv1.HostRecord
	Name   string
	Labels []*musterv1.Label
	// Open is true if the host takes places.
	Open bool
	// HasLeft is true if its agent was stopped.
	HasLeft bool
	// BackfillEndNs is set if the host is not open, but takes worlds that have ended by then.
	BackfillEndNs int64
	// Free is the unused room, even if the host is not open. An amount is negative if the host has
	// joined again with less than its places occupy.
	Free Room
	// Allowance is the slots that the host has beyond those in its record. Free includes them.
	Allowance int64
}

// PoolHost returns the host with a number. ok is false if there is none.
func (s *State) PoolHost(number uint32) (_ PoolHost, ok bool) {
	h := s.hostAt(number)
	if h == nil {
		return PoolHost{}, false
	}
	return PoolHost{
		Record:    h.rec,
		Name:      h.name,
		Labels:    h.labels,
		Open:      h.closed == noObstacle,
		HasLeft:   h.hasLeft,
		Free:      h.unused(),
		Allowance: h.allowance,

		BackfillEndNs: h.backfillEndNs(),
	}, true
}

// PoolWorld is a world that has hosts or wants some. Nothing in it changes.
type PoolWorld struct {
	Record *musterv1.WorldRecord
	Places []PoolPlace
	// Held is the allocation of the world: all that its places occupy, whether or not their end frees
	// it.
	Held Room
	// StopsByNs is when its stop operation ceases to wait for its ranks, or 0 if it has no operation.
	StopsByNs int64
	// GoneByNs is StopsByNs if its hosts answer, so without a wait for their leases.
	GoneByNs int64
	Role     PoolRole

	// Vacant has the places that want a host. The fields below are set only if there are some, except
	// where they state otherwise.
	Vacant []uint32
	// Reserved has the numbers of the hosts that are reserved for the world. It is always set for an
	// elastic world, and for one that wants to move.
	Reserved []uint32
	// Unannounced is true if the world is not yet Pending, and a Postpone would make it so.
	Unannounced bool
	// RunsNothing is true if the world may release its hosts.
	RunsNothing bool
	// Anew is true if a Place may be anew.
	Anew bool
	// MayResize is true if such a Place may also have any size in the world's range.
	MayResize bool
	// Suspects is set for a task without hosts.
	Suspects Suspects
	// AgesSinceNs is set for a task without hosts: its array ages from the start of its latest task.
	AgesSinceNs int64
	// FollowsTask is true for a task whose turn only begins when an earlier task has started.
	FollowsTask bool
	// Replaces is true if the world waits because it or its job has lost a host or a GPU.
	Replaces bool
	// KeepsMinimum is true for an elastic world whose job will need room for further roles beside it.
	// It is also set if no place is vacant.
	KeepsMinimum bool
}

// PoolPlace is a place that has a host.
type PoolPlace struct {
	Place, Host uint32
	// Room is what the end of the place frees. That excludes the GPUs which its host withholds.
	Room Room
}

// PoolWorld returns the world of a generation. ok is false unless it has hosts or asks for some.
func (s *State) PoolWorld(generation uint64) (_ PoolWorld, ok bool) {
	w := s.byGeneration[generation]
	if w == nil {
		return PoolWorld{}, false
	}
	var asked []uint32
	if MayAskForHosts(w.rec) {
		asked = w.vacant
	}
	if w.places.Len()+len(asked) == 0 {
		return PoolWorld{}, false
	}
	return s.viewPoolWorld(w, asked), true
}

// viewPoolWorld describes w as a world that asks for hosts for some places.
func (s *State) viewPoolWorld(w *world, vacant []uint32) PoolWorld {
	pw := PoolWorld{
		Record:       w.rec,
		Places:       make([]PoolPlace, 0, w.places.Len()),
		Held:         w.allocation,
		Role:         s.poolRole(w),
		Vacant:       vacant,
		KeepsMinimum: s.keepsMinimum(w),
	}
	w.places.Scan(func(_ uint32, p *musterv1.PlaceRecord) bool {
		pw.Places = append(pw.Places, PoolPlace{Place: p.Place, Host: p.Host, Room: s.roomFreedBy(w, p)})
		return true
	})
	if op := s.stops[w.rec.Stop]; op != nil {
		pw.StopsByNs = op.deadlineOf(w)
	}
	if at := w.rec.GiveUpNs; at != 0 {
		pw.StopsByNs = min(pw.StopsByNs, at)
	}
	pw.GoneByNs = min(pw.StopsByNs, s.stopEndWithoutLeases(w))
	waits := len(vacant) > 0
	wantsToMove := w.rec.Stop == 0 && w.rec.Move.GetRoom() != musterv1.PlannedMove_ROOM_UNSPECIFIED
	if waits || wantsToMove || w.rec.AwaitsRoom || w.rec.Spec.GetElastic() != nil {
		for _, h := range w.reserved.Values() {
			pw.Reserved = append(pw.Reserved, h.rec.Number)
		}
	}
	if waits {
		pw.Unannounced = w.mayBePending()
		pw.RunsNothing = s.runsNothing(w)
		pw.Anew = s.mayStartAnew(w)
		pw.MayResize = s.mayResize(w)
		pw.Suspects = s.suspectsOf(w)
		pw.AgesSinceNs = s.taskAgesSinceNs(w)
		pw.FollowsTask = s.followsNextTask(w)
		pw.Replaces = s.awaitsReplacement(w)
	}
	return pw
}

// taskAgesSinceNs returns when the array of w has last started a task, or when w began to wait if
// that is later. It returns 0 unless w is a task without hosts.
func (s *State) taskAgesSinceNs(w *world) int64 {
	r, _ := s.roleOf(w.rec)
	if r == nil || !r.job.isArray() || w.places.Len() > 0 || !s.follows(arraysAgeAsOne) {
		return 0
	}
	if startedNs := r.job.rec.TaskStartedNs; startedNs != 0 {
		return nonZero(max(startedNs, w.rec.AttemptSinceNs))
	}
	return nonZero(w.rec.AttemptSinceNs)
}

// awaitsReplacement reports whether the previous attempt of w has ended with the loss of room.
func (s *State) awaitsReplacement(w *world) bool {
	causes := w.rec.EarlierCauses
	if len(causes) == 0 || hasRejoinedQueue(w.rec) || !LosesRoom(causes[len(causes)-1]) {
		return false
	}
	r, _ := s.roleOf(w.rec)
	if r == nil || w.hasHadHosts() {
		return true
	}
	// A new world inherits the causes of its name, also those of older restarts of its job.
	failures := r.job.rec.Failures
	return len(failures) > 0 && failures[len(failures)-1].World == w.rec.World
}

// FutureRole describes the worlds that a job has yet to create for a role.
type FutureRole struct {
	// Record may have only the fields that decide which hosts suit the worlds.
	Record   *musterv1.WorldRecord
	Replicas int
	// Name is empty if the job has no other role.
	Name string
}

// RolesAfterLoss returns the roles that start again after the world of a generation has ended, if
// its job restarts for a lost host or GPU. It also returns them if the job would restart once that
// world loses room. No PoolChanges name a change of the result.
func (s *State) RolesAfterLoss(generation uint64) (roles []FutureRole) {
	w := s.byGeneration[generation]
	if w == nil {
		return nil
	}
	own := s.roleInWorldLikeJob(w.rec)
	if own == nil || own.job.isEnding() {
		return nil
	}
	j := own.job
	restarts := s.jobThatMoves(w) != nil && !w.rec.Dismissed
	if j.isRestarting() {
		restarts = LosesRoom(j.rec.FirstCause)
	}
	for _, r := range j.roles {
		if !restarts || !r.progress().Started || r.isComplete() {
			continue
		}
		role := s.futureRole(r)
		_, present, hasWorld := r.worlds.Min()
		isMove := w.rec.Stop == 0 && !j.isRestarting()
		if isMove && hasWorld && role.Record.Spec.Elastic != nil { // it needs room for its present size
			role.Record.Spec = proto.CloneOf(role.Record.Spec)
			role.Record.Spec.Shape = present.rec.Spec.Shape
		}
		roles = append(roles, role)
	}
	return roles
}

// UnstartedRoles returns the roles of a job that wait for the end of other jobs or roles, for a
// release, or for a begin time. A deferred world counts as a job of one role. The name may be
// empty, as in a redacted summary.
func (s *State) UnstartedRoles(name string, generation uint64) (roles []FutureRole) {
	if w := s.byGeneration[generation]; w != nil && (name == "" || name == w.rec.World) && w.isDeferredWithoutHosts() {
		return []FutureRole{{Record: w.rec, Replicas: 1}}
	}
	j := s.jobs.byGeneration[generation]
	if j == nil || (name != "" && name != j.name()) || j.isEnding() {
		return nil
	}
	for _, r := range j.roles {
		awaitsRoles := !j.isArray() && !r.progress().Started
		isDeferred := j.rec.Deferral != nil && r.deferred.Len() == r.worlds.Len() && r.deferred.Len() > 0
		if awaitsRoles || isDeferred || j.awaitsOthers() {
			roles = append(roles, s.futureRole(r))
		}
	}
	return roles
}

// FutureRoles describes the next worlds of each role of the job with a generation.
func (s *State) FutureRoles(generation uint64) (roles []FutureRole) {
	if j := s.jobs.byGeneration[generation]; j != nil && !j.isEnding() {
		for _, r := range j.roles {
			roles = append(roles, s.futureRole(r))
		}
	}
	return roles
}

func (s *State) futureRole(r *role) FutureRole {
	job := r.job.rec
	spec := withElasticShape(nil, &musterv1.UpsertWorldRequest{Spec: r.spec().World}).Spec
	slotsBringGPUs := s.core.Settings.GetUnrequestedDevices() == DevicesBySlot
	name := ""
	if len(r.job.roles) > 1 {
		name = r.spec().Name
	}
	return FutureRole{Name: name, Replicas: int(r.size), Record: &musterv1.WorldRecord{
		World:              r.job.name(),
		Generation:         job.Generation,
		Spec:               spec,
		Replica:            &musterv1.Replica{Job: r.job.name(), Generation: job.Generation},
		Team:               job.Team,
		Owner:              job.Owner,
		UnixUser:           job.UnixUser,
		Unprivileged:       job.Unprivileged,
		ProcsPerHostChosen: spec.ProcsPerHost == 0,
		SlotGpus:           slotsBringGPUs && !OnlyReserved(spec) && !namesGPUs(spec),
	}}
}

// keepsMinimum reports whether w is elastic, and a role of its job will ask for hosts while w runs.
// Such a world stays at its least size, since it would never give further room back to that role.
func (s *State) keepsMinimum(w *world) bool {
	if w.rec.Spec.GetElastic() == nil {
		return false
	}
	r, _ := s.roleOf(w.rec)
	if r == nil || r.job.isArray() {
		return false
	}
	for i, stage := range stagesOf(r.job.rec.Spec) {
		awaitsEndOfWorld := stage&(1<<r.index) != 0
		if !r.job.roles[i].progress().Started && !awaitsEndOfWorld {
			return true
		}
	}
	return false
}

// Facts for the scheduler's policy. These functions read only records, so they need no lock.

// MakesProgress reports whether the last step of a world is recent enough at nowNs. It returns
// false for a world that reports no steps.
func MakesProgress(w *musterv1.WorldRecord, nowNs int64) bool {
	return w.StepNs != 0 && nowNs <= nextStepNs(w)
}

// FledGPU reports whether the previous attempt of a world has ended with the fault of a GPU.
func FledGPU(w *musterv1.WorldRecord) bool {
	return len(w.EarlierCauses) > 0 && w.EarlierCauses[len(w.EarlierCauses)-1].Gpu != nil
}

// HasSurvivorOf reports whether a host has a survivor of a world. New ranks of that world would
// wait there until their predecessors have ended.
func HasSurvivorOf(host *musterv1.HostRecord, world string) bool {
	return slices.ContainsFunc(host.Survivors, func(survivor *musterv1.Survivor) bool {
		return survivor.GetWorld() == world
	})
}

// OrderLabel is a label of hosts that are reserved for a world, and its value is a number. The
// hosts get the places of the world in the order of those numbers, and otherwise of their names. It
// is a label instead of a field, so that a client can also give it to a cluster with rules of
// version 1. Such a cluster ignores it.
const OrderLabel = "muster-order"

// Facts for callers that ask why a world waits.

// Sees reports whether a reader may know of a world.
func (r Rights) Sees(w *musterv1.WorldRecord) bool {
	coversWorld := r.World == "" || r.World == w.World
	return r.hasRole(roleReader) && r.covers(w.Team) && coversWorld
}

// Generation returns the generation of the living world with a name, or 0 if there is none.
func (s *State) Generation(name string) uint64 {
	if w := s.worlds[name]; w != nil {
		return w.rec.Generation
	}
	return 0
}

// FirstQueued returns the generation of the first world of a job that asks for hosts, or 0 if
// there is none.
func (s *State) FirstQueued(name string, generation uint64) uint64 {
	j := s.job(name)
	if j == nil || j.rec.Generation != generation {
		return 0
	}
	for _, r := range j.roles {
		for position := range r.queued.Scan {
			if w, _ := r.worlds.Get(position); MayAskForHosts(w.rec) {
				return w.rec.Generation
			}
		}
	}
	return 0
}

// AwaitsDecision reports whether the scheduler has yet to place a world or make it Pending.
func (s *State) AwaitsDecision(generation uint64) bool {
	w := s.byGeneration[generation]
	return w != nil && len(w.vacant) > 0 && w.mayBePending()
}

// Pending returns the condition of a Pending world, and a note on what it lacks. It returns nil for
// any other world.
func (s *State) Pending(generation uint64) (_ *musterv1.Condition, note string) {
	w := s.byGeneration[generation]
	if w == nil || w.rec.Condition.Status != musterv1.Status_STATUS_PENDING {
		return nil, ""
	}
	return w.rec.Condition, s.whyWaiting(w)
}

// RolesAfterEnd returns the roles of a valid job that never start. They wait until all primary
// roles have completed, which ends the job.
func RolesAfterEnd(spec *musterv1.JobSpec) (names []string) {
	primary := primaryRoles(spec)
	for i, stage := range stagesOf(spec) {
		awaitsAllPrimary := stage&primary == primary
		if awaitsAllPrimary {
			names = append(names, spec.Roles[i].Name)
		}
	}
	return names
}
