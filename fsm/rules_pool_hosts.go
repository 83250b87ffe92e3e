package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file decides how hosts join the pool, change their offer, and leave.
//
// A host is an agent that runs ranks. The host is known by its name, and its agent is recognised by
// its key. No two hosts have the same name or the same key. A host has one lease. A rank that it
// runs is as alive as the host, until the host reports the end of that rank.
//
// Each join gives the host a new incarnation. Its effect on the ranks depends on the agent:
//
//	the agent                                 the running ranks of the host          see
//	has a new name and a new key              there are none                         admitHost
//	has the name and the key, and resumes     go on                                  hostReturned
//	has the key, resumes and asks to rename   go on under the new name               renameHost
//	has the name, but is new or kept nothing  fail, but the host keeps its places    hostRestarted
//	has only the key, of a host not alive     fail, and the former host is removed   admitHost
//
// checkHostJoin refuses a late copy of a join, and protects the name and the key of a living host.
//
// Between joins, the hello of a host may change its features, its address and its survivors.
//
// A host that leaves loses its places, and its running ranks fail (hostLeft).
// rules_member_expiry.go decides when a host is lost, and rules_pool_absent_hosts.go how long the
// state remembers either kind.
//
// These scripts in testdata show the rules: hosts_pool.txt, hosts_restart.txt, hosts_rename.txt,
// hosts_renamed.txt, hosts_taken_over.txt, hosts_reserved.txt, hosts_address.txt and
// hosts_features.txt.

// joinPool applies the join of a host. A repeated join gets the first answer again. applyJoin has
// already drawn the number of the command.
func (s *State) joinPool(j *musterv1.JoinRequest) *musterv1.Outcome {
	if out := checkHostSpec(j); out != nil {
		return out
	}
	h := s.pool.byName[j.Machine]
	present := s.hostRecord(h)
	hasLeft := h != nil && s.hasLeft(h) && s.follows(hostsAreRemembered)
	if hasLeft && s.core.LastHostRemoval > j.Issued { // a late copy must not bring the host back
		return s.refuseStaleHost(j)
	}
	if present != nil && present.joinedWith(j.Nonce) && !hasLeft {
		return s.answerJoin(0, present)
	}
	if out := s.checkHostJoin(h, j); out != nil {
		return out
	}
	s.forgetHostsOfOthers(j)
	if renamed := s.renamedHost(j); renamed != nil {
		return s.renameHost(renamed, j)
	}
	return s.admitHost(s.pool.byName[j.Machine], j)
}

const (
	// maxDevices bounds the devices of a host.
	maxDevices = 1024
	// maxReserved bounds the worlds that a host is reserved for.
	maxReserved = 64
	// maxHosts bounds the pool.
	maxHosts = 1 << 16
)

// checkHostSpec refuses a join that lacks a key or a name, or offers what no host can have.
func checkHostSpec(j *musterv1.JoinRequest) *musterv1.Outcome {
	const invalid = musterv1.Reason_REASON_INVALID
	spec := j.GetHost()
	switch {
	case j.Key == "":
		return refuseField(invalid, "key", "missing: an agent is recognised by its key")
	case j.Machine == "":
		return refuseField(invalid, "machine", "missing: it is the name of the host")
	case spec.GetSlots() == 0 || spec.GetSlots() > maxPerHost:
		return refuseField(invalid, "host.slots", "%d: must be 1 to %d", spec.GetSlots(), maxPerHost)
	case len(spec.Devices) > maxDevices || len(spec.Worlds) > maxReserved || proto.Size(spec) > MaxRequest/2:
		return refuseField(invalid, "host", "%d devices and %d worlds: at most %d and %d",
			len(spec.Devices), len(spec.Worlds), maxDevices, maxReserved)
	case spec.MilliCpus > MaxMilliCPUs || spec.MemoryBytes > MaxMemory:
		return refuseField(invalid, "host", "%s", tooManyResources)
	}
	if err := ValidateFeatures(spec.Features); err != nil {
		return refuseField(invalid, "host.features", "%v", err)
	}
	for i, device := range spec.Devices {
		if device == "" || len(device) > MaxName || slices.Contains(spec.Devices[:i], device) {
			return refuseField(invalid, "host.devices", "device %.80q is empty, too long or given twice", device)
		}
	}
	for _, r := range spec.Worlds {
		if !fitsWorldName(r.GetWorld()) {
			return refuseField(invalid, "host.worlds", "a world's name has %d bytes: must be 1 to %d",
				len(r.GetWorld()), MaxName)
		}
	}
	return nil
}

// checkHostJoin refuses a join that is older than the last change of the host, or whose key or name
// belongs to another agent. h is the host that has the name, or nil if the name is free.
func (s *State) checkHostJoin(h *host, j *musterv1.JoinRequest) *musterv1.Outcome {
	renamed := s.renamedHost(j)
	if renamed != nil && s.hostRecord(renamed).incarnation > j.Issued {
		return s.refuseStaleHost(j)
	}
	other := s.pool.byKey[j.Key]
	isKeyOfOther := other != nil && other != h && other != renamed
	if isKeyOfOther && s.hostRecord(other).isAlive() {
		return refuse(musterv1.Reason_REASON_ALREADY_EXISTS,
			"host %s has the key of host %s, which is alive: if the state directory was copied from there, give this agent a new one (--state-dir); "+
				"if the host was renamed, wait %v",
			j.Machine, other.name, nanoseconds(s.leaseLeft(other)).Round(time.Second))
	}
	if h == nil {
		return s.checkFreeHostName(j, renamed != nil)
	}
	return s.checkTakenHostName(h, j)
}

// checkFreeHostName checks a join under a name that no host has. The state keeps no trace of a
// removed host, so the removal of any host makes an earlier join stale.
func (s *State) checkFreeHostName(j *musterv1.JoinRequest, isRename bool) *musterv1.Outcome {
	if s.core.LastHostRemoval > j.Issued {
		return s.refuseStaleHost(j)
	}
	if isRename {
		return nil // the pool does not grow
	}
	if len(s.pool.hosts) >= maxHosts && s.follows(hostsMayBeRemoved) {
		return refuse(musterv1.Reason_REASON_FULL,
			"the pool has reached its limit of %d hosts; remove unused ones with 'muster remove-host'", maxHosts)
	}
	if len(s.pool.hosts) >= maxHosts {
		return refuse(musterv1.Reason_REASON_FULL, "there are %d hosts: let some leave", len(s.pool.hosts))
	}
	hostsOfTeam := teamCounter(s.pool.hosts, func(h *host) string { return h.rec.Team })
	return s.checkShare("hosts", 1, len(s.pool.hosts), maxHosts, hostsOfTeam)
}

// checkTakenHostName checks a join under the name of h. While the lease runs, another agent gets
// the name only if it asks to take over, or if the leader has seen the present agent go.
func (s *State) checkTakenHostName(h *host, j *musterv1.JoinRequest) *musterv1.Outcome {
	present := s.hostRecord(h)
	if present.incarnation > j.Issued {
		return s.refuseStaleHost(j)
	}
	holderIsGone := j.HolderGoneNs != 0 && j.HolderGoneNs == s.lastReport.at(h.slot) // and has not reported since
	mayReplace := present.key() == j.Key || j.TakeOver || holderIsGone
	leaseRuns := present.isAlive() && s.leaseLeft(h) >= 0
	if leaseRuns && !mayReplace {
		return refuse(musterv1.Reason_REASON_ALREADY_EXISTS,
			"another agent is host %s, and its lease still runs: give this agent another name (--machine), stop the other one and wait %v, or take over (--take-over)",
			j.Machine, nanoseconds(s.leaseLeft(h)).Round(time.Second))
	}
	return nil
}

// refuseStaleHost refuses a join that may be a late copy. The agent can send it again.
func (s *State) refuseStaleHost(j *musterv1.JoinRequest) *musterv1.Outcome {
	return s.refuseNumber(musterv1.Reason_REASON_STALE,
		"host %s has changed since the request was first sent (number %d now): send it again with issued = that number if you still mean it",
		j.Machine, s.core.Number)
}

// leaseLeft returns the time until the lease of a host ends, in nanoseconds. The time is negative
// once the lease has ended.
func (s *State) leaseLeft(h *host) int64 {
	return s.expiryDeadline(s.hostRecord(h), s.lastReport.at(h.slot)) - s.core.ClockNs
}

// renamedHost returns the host that a join gives another name, or nil if the join is no rename.
func (s *State) renamedHost(j *musterv1.JoinRequest) *host {
	h := s.pool.byKey[j.Key]
	if h == nil || h.name == j.Machine {
		return nil
	}
	if j.Rename && j.Resumes && s.follows(hostsMayRename) {
		return h
	}
	return nil
}

// renameHost admits the agent of h under another name. The host keeps its ranks. It replaces any
// host that has the new name, and inherits the cordon of that host as any other agent would.
func (s *State) renameHost(h *host, j *musterv1.JoinRequest) *musterv1.Outcome {
	if replaced := s.pool.byName[j.Machine]; replaced != nil {
		s.giveUpRunsOn(replaced)
		s.removeHost(replaced, "was replaced by host "+h.name)
		inherited := replaced.rec.Scheduling
		hasOwnDrain := h.isDraining() || h.awaitsDrain() // which a cordon would cancel
		if inherited.GetState() != musterv1.Scheduling_STATE_UNSPECIFIED && !hasOwnDrain {
			reason, caller := inherited.Reason, inherited.Caller
			if cordon := inherited.Cordon; cordon != nil { // the drain is not inherited
				reason, caller = cordon.Reason, cordon.Caller
			}
			s.setScheduling(h, musterv1.Scheduling_STATE_CORDONED, reason, caller)
		}
	}
	s.core.LastHostRemoval = s.core.Number // a late copy of a join must not take the former name
	s.renameMachineOfRanks(h, j.Machine)
	return s.admitHost(h, j)
}

// renameMachineOfRanks stores the new name of h in those of its ranks that have not ended.
func (s *State) renameMachineOfRanks(h *host, newName string) {
	name := s.shared.pointer(newName)
	for seat, w := range s.ranksOn(h) {
		slot, rec := s.lookup(seat)
		if rec.isHosted() && rec.machine() == h.name && rec.assigned() != musterv1.Assignment_STATE_ENDED {
			rec = rec.clone()
			rec.machineName = name
			s.replaceMember(w, slot, rec)
		}
	}
}

// admitHost makes the caller a host, under a new incarnation. h is the host that the caller
// succeeds, or nil. If the same agent resumes, it keeps the programs that it runs. The programs of
// any other earlier agent have ended.
func (s *State) admitHost(h *host, j *musterv1.JoinRequest) *musterv1.Outcome {
	// An agent that had another name stays cordoned, and keeps its failures and the state of its GPUs.
	hostRec := &musterv1.HostRecord{Spec: j.Host}
	former := s.pool.byKey[j.Key]
	expectedGPUs := s.expectedGPUs(recordOfHost(cmp.Or(former, h)), j)
	hadOtherName := former != nil && former != h
	if hadOtherName {
		hostRec.Scheduling = former.rec.Scheduling
		hostRec.Failures = former.rec.Failures
		hostRec.SlowJobs = former.rec.SlowJobs
		hostRec.Gpus = former.rec.Gpus
		s.giveUpRunsOn(former)
		s.removeHost(former, "has another name now")
	}

	// A new host gets a number. The successor of h gets the whole record of h instead.
	earlier := s.hostRecord(h)
	resumes := h != nil && j.Resumes && j.Key == earlier.key()
	if h == nil {
		hostRec.Number = s.freeHostNumber()
	} else {
		if j.Key != earlier.key() { // the earlier agent may still live, or its keepers
			s.giveUpRunsOn(h)
		}
		s.supersede(s.pool.members, earlier)
		hostRec = proto.CloneOf(h.rec)
		s.keepLongerLease(h, hostRec)
		hostRec.Spec = j.Host
		if hadOtherName && s.follows(cordonsFollowAgents) {
			bringTrouble(hostRec, former.rec)
		}
		s.withdrawRoom(h)
		s.unindexHost(h)
	}
	wasAwaitingGPUs := hostRec.AwaitsGpuReport
	hostRec.AwaitsGpuReport = s.promisesGPUReport(j.Host)
	hostRec.ExpectedGpus = expectedGPUs
	hostRec.Owner = s.entry.rights.owner()
	hostRec.Team = s.entry.rights.Team
	s.bindHost(j.Machine)

	// Store the member record and the host record. The places of h stay on the host.
	member := s.recordOfJoin(id.Host(hostRec.Number), musterv1.Mode_MODE_MANAGED_BY_SYSTEM, j, s.core.Settings.Timeouts)
	if resumes {
		member.setHighestOrder(earlier.highestOrder())
	}
	s.putAlive(s.pool.members, member)
	admitted := s.indexHost(hostRec)
	if h != nil {
		admitted.places, admitted.used, admitted.isWhole = h.places, h.used, h.isWhole
	}
	s.putHost(admitted, hostRec)
	s.reviewPausing(admitted)
	s.reviewWholeHost(admitted)
	s.armDrain(admitted)
	s.emitHost(admitted, musterv1.Event_KIND_PROC_JOINED, "joined")
	s.emitMissingGPUs(admitted)

	// Apply the effects on worlds. The agent may offer less than its predecessor.
	for _, r := range j.Host.Worlds {
		s.noteReservedWorld(admitted, r)
	}
	switch {
	case resumes:
		s.hostReturned(admitted, earlier)
	case h != nil:
		s.hostRestarted(admitted)
	}
	s.offerRoom(admitted)
	s.offeredDevicesChanged(admitted)
	s.takeBackUnsuitable(admitted.places)
	if !resumes {
		s.keepWaitsFromNewAgent(admitted)
	}
	s.reviewWaitsOn(admitted)
	s.reviewDefaultsFor(admitted)
	if wasAwaitingGPUs { // This agent may send no report.
		s.settleProvisionalPlaces(admitted)
		s.scheduleSpawnsOfHost(admitted)
	}
	return s.answerJoin(0, member)
}

// recordOfHost returns the record of h; nil if h is nil.
func recordOfHost(h *host) *musterv1.HostRecord {
	if h == nil {
		return nil
	}
	return h.rec
}

// bringTrouble gives the record of a name the trouble of the machine that takes it. If that machine
// is open, a cordon of the name stays.
func bringTrouble(name, machine *musterv1.HostRecord) {
	if machine.Scheduling.GetState() != musterv1.Scheduling_STATE_UNSPECIFIED {
		name.Scheduling = machine.Scheduling
	}
	name.Failures = machine.Failures
	name.SlowJobs = machine.SlowJobs
	name.Gpus = machine.Gpus
}

// freeHostNumber returns the lowest number that no host has.
func (s *State) freeHostNumber() uint32 {
	number := uint32(0)
	for taken := range s.pool.members.members.from(0) {
		if taken != number {
			break
		}
		number++
	}
	return number
}

// noteReservedWorld links a joining host to a world that it is reserved for. Unless the host names
// a generation, an unknown world is created, and a world without an owner goes to the host's team.
func (s *State) noteReservedWorld(h *host, r *musterv1.ReservedWorld) {
	w := s.worlds[r.World]
	if r.Generation == 0 {
		s.giveToCallersTeam(w)
		if w == nil && s.mayCreateReservedWorld(r.World) {
			w = s.createWorld(r.World, s.core.Number, nil)
		}
	}
	if w != nil && h.isReservedFor(w.rec) {
		w.reserved.Set(h.name, h)
		s.updateWaiting(w)
		s.touch(w)
	}
}

// mayCreateReservedWorld reports whether a joining host may create the world of a name that no
// living world has.
func (s *State) mayCreateReservedWorld(name string) bool {
	if !s.coversName(s.entry.rights, name) {
		return false
	}
	if s.jobWithName(name) != nil || s.latestEnded(name) != nil {
		return false
	}
	return s.core.Phase == musterv1.Phase_PHASE_RUNNING && s.checkWorldCount() == nil
}

// hostReturned lets the worlds of h go on after the same agent has got a new member record. Worlds
// whose ranks meet at h get its present address, and the leader sends the pending orders again.
func (s *State) hostReturned(h *host, earlier *record) {
	rec := s.hostRecord(h)
	for _, p := range h.places {
		w := s.worlds[p.World]
		if p.Place == 0 && w.rec.MasterHost == earlier.incarnation {
			s.setMaster(w, rec, w.rec.MasterPort)
		}
	}
	s.renewWaitingRuns(h)
	if len(s.pending[h.seat()]) > 0 {
		s.announceOrders(rec)
	}
}

// hostRestarted fails the programs that ended with the earlier agent of h. Ranks whose spawn orders
// that agent had not accepted get a new incarnation and a new order, because it may have acted on
// the old ones.
func (s *State) hostRestarted(h *host) {
	s.endRanksOf(h, "its host was restarted", s.unassignRank)
	if s.follows(restartAwaitsOrders) {
		// A stop may wait for ranks that mayStillStart, but the new agent never had their orders.
		s.hostTargetsDone(h, false)
	}
	s.scheduleSpawnsOfHost(h)
}

// offeredDevicesChanged notes for the scheduler that the end of a world on h may free other room
// than before: see roomFreedBy.
func (s *State) offeredDevicesChanged(h *host) {
	for _, p := range h.places {
		s.worldChanged(s.worlds[p.World])
	}
}

// The hello of a host.

// declareFeatures stores the features, processors and memory from the hello of a host. It ignores
// values that no host can have. Rules of version 1 drop all three from a join. Version 2 begins
// with a new leader, which every host greets. So an agent that was upgraded before the servers need
// not join again.
func (s *State) declareFeatures(hm *musterv1.HelloMember) {
	h := s.hostAt(hm.Proc.GetRank())
	if !s.follows(HostsDeclareFeatures) || h == nil {
		return
	}
	spec := h.rec.Spec
	cpus := cmp.Or(hm.MilliCpus, spec.MilliCpus)
	memory := cmp.Or(hm.MemoryBytes, spec.MemoryBytes)
	if slices.Equal(spec.Features, hm.Features) && cpus == spec.MilliCpus && memory == spec.MemoryBytes {
		return
	}
	rec := proto.CloneOf(h.rec)
	rec.Spec.Features = hm.Features
	rec.Spec.MilliCpus = cpus
	rec.Spec.MemoryBytes = memory
	if s.checkHostRecord(rec) != nil {
		return
	}
	s.withdrawRoom(h)
	s.putHost(h, rec)
	s.reviewWholeHost(h)
	s.offerRoom(h)
	s.takeBackUnsuitable(h.places)
}

// declareAddress stores the address from the hello of a host. If the host has rank 0 of a world,
// the ranks that start later meet at the new address.
func (s *State) declareAddress(hm *musterv1.HelloMember) {
	h := s.hostAt(hm.Proc.GetRank())
	if !s.follows(hostsMayChangeAddress) || h == nil {
		return
	}
	earlier := s.hostRecord(h)
	if hm.Address == "" || len(hm.Address) > MaxName || hm.Address == earlier.address() {
		return
	}
	rec := earlier.clone()
	rec.setTexts(earlier.key(), hm.Address, []byte(earlier.nonce()))
	s.replaceMember(s.pool.members, h.slot, rec)
	s.hostReturned(h, earlier)
}

// noteSurvivors stores the survivors from the hello of a host.
//
// A survivor is a process that hangs in the kernel, so that SIGKILL does not end it. Its world goes
// on without it. Its host names it in each hello, and offers neither its slot nor its devices until
// it has ended.
func (s *State) noteSurvivors(hm *musterv1.HelloMember) {
	h := s.hostAt(hm.Proc.GetRank())
	if !s.follows(BoundsHolding) || h == nil {
		return
	}
	survivors := fittingSurvivors(hm.Survivors)
	isSame := func(a, b *musterv1.Survivor) bool { return proto.Equal(a, b) }
	if slices.EqualFunc(h.rec.Survivors, survivors, isSame) {
		return
	}
	s.withdrawRoom(h)
	s.updateHost(h, func(rec *musterv1.HostRecord) { rec.Survivors = survivors })
	s.offerRoom(h)
	s.offeredDevicesChanged(h)
	s.reviewWaitsOn(h)
}

// maxSurvivorBytes bounds the survivors in the record of a host. Further survivors are ignored.
const maxSurvivorBytes = 16 << 10

// fittingSurvivors returns the first survivors that fit in the record of a host.
func fittingSurvivors(all []*musterv1.Survivor) []*musterv1.Survivor {
	const framing = 8 // bytes for the tag and the length of each
	size := 0
	for i, survivor := range all {
		size += framing + proto.Size(survivor)
		if size > maxSurvivorBytes {
			return all[:i:i]
		}
	}
	return all
}

// The end of a host.

// hostLeft applies the leave of a host, whose member record is rec.
func (s *State) hostLeft(rec *record) {
	defer s.endWaitsFor(rec, everyWorld) // an agent ends all its programs before it leaves
	h := s.hostAt(rec.rank)
	if s.hasLeft(h) && s.follows(hostsAreRemembered) { // the request was repeated
		return
	}
	if !s.remembers(h) && !s.hasTroubleToRemember(h) {
		s.removeHost(h, "left")
		return
	}
	s.retireHost(h, "left")
}

// retireHost keeps a host in the pool that has no agent and no runs. why is as for vacateHost.
func (s *State) retireHost(h *host, why string) {
	isSound := !s.hasTroubleToRemember(h)
	s.vacateHost(h, why)
	if isSound && len(h.rec.Failures) > 0 { // the ranks that a reboot ends must not lead to a cordon
		s.updateHost(h, func(rec *musterv1.HostRecord) { rec.Failures = nil })
	}
	if s.follows(hostsAreRemembered) {
		s.core.LastHostRemoval = s.core.Number
	}
	s.withdrawRoom(h)
	left := s.hostRecord(h).clone()
	left.setHealth(musterv1.Health_HEALTH_STOPPED, why)
	s.replaceMember(s.pool.members, h.slot, left)
	s.offerRoom(h)
	s.armForgetHost(h)
}

// removeHost removes a host and all that is known of it. why is as for vacateHost.
func (s *State) removeHost(h *host, why string) {
	s.vacateHost(h, why)
	s.forgetHostOfPredecessors(h)
	s.withdrawRoom(h)
	s.dropHostRecords(h)
	s.core.LastHostRemoval = s.core.Number
}

// vacateHost ends the ranks of a host that has gone, and takes all its places. Other hosts can get
// the places whose ranks were not started. why continues a sentence about the host, such as "left".
func (s *State) vacateHost(h *host, why string) {
	s.hostTargetsDone(h, false)
	s.endRanksOf(h, "its host "+why, s.unassignRank)
	for _, p := range slices.Clone(h.places) {
		w := s.worlds[p.World]
		s.vacatePlace(w, p)
		s.updateWaiting(w)
	}
	s.emitHost(h, musterv1.Event_KIND_PROC_LEFT, why)
}

// endRanksOf fails the ranks whose spawn orders h had accepted. It then calls notAccepted for each
// other rank of h that waits for its start.
func (s *State) endRanksOf(h *host, why string, notAccepted func(*world, Slot, *record)) {
	s.withdrawWorldsOf(h)
	for seat, w := range s.ranksOn(h) {
		if slot, rec := s.lookup(seat); rec.isRunning() {
			s.rankVanished(w, slot, rec, why)
		}
	}
	// This is a second pass, since the end of one rank can order the start of another.
	for seat, w := range s.ranksOn(h) {
		if slot, rec := s.lookup(seat); rec.assigned() == musterv1.Assignment_STATE_ASSIGNED {
			notAccepted(w, slot, rec)
		}
	}
}

// ranksOn yields the seats of all ranks in the places of h, with their worlds.
func (s *State) ranksOn(h *host) func(func(id.Seat, *world) bool) {
	places := h.places
	return func(yield func(id.Seat, *world) bool) {
		for _, p := range places {
			w := s.worlds[p.World]
			from, to := RanksOf(w.rec, p.Place)
			for rank := from; rank < to; rank++ {
				if !yield(id.Worker(p.World, rank), w) {
					return
				}
			}
		}
	}
}

// emitHost emits an event about a host. text follows the name of the host.
func (s *State) emitHost(h *host, kind musterv1.Event_Kind, text string) {
	s.emitMember(s.pool.members, kind, s.hostRecord(h), fmt.Sprintf("host %s %s", h.name, text))
}
