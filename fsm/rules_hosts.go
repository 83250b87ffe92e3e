package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// A host is an agent that runs ranks. It has one lease, and a rank that it runs is as alive as the
// host until the host reports its end. An agent is recognised by its key.

const (
	maxDevices = 1024
	// maxReserved bounds the worlds that a host is reserved for.
	maxReserved = 64
	// maxHosts bounds the pool.
	maxHosts = 1 << 16
)

// joinPool applies the join of a host. It draws no number, since applyJoin has.
func (s *State) joinPool(j *musterv1.JoinRequest) *musterv1.Outcome {
	if out := checkHostSpec(j); out != nil {
		return out
	}
	h := s.pool.byName[j.Machine]
	present := s.hostRecord(h)
	if present != nil && present.joinedWith(j.Nonce) {
		return s.joined(0, present)
	}
	if out := s.checkHostJoin(h, j); out != nil {
		return out
	}
	if renamed := s.renamedHost(j); renamed != nil {
		return s.renameHost(renamed, j)
	}
	return s.admitHost(h, j)
}

// renamedHost returns the host that keeps its ranks under the name of a join; nil if there is none.
func (s *State) renamedHost(j *musterv1.JoinRequest) *host {
	if h := s.pool.byKey[j.Key]; h != nil && h.name != j.Machine && j.Rename && j.Resumes && s.follows(hostsMayRename) {
		return h
	}
	return nil
}

// renameHost admits the agent of a host under another name. It replaces a host that has this name,
// and inherits its cordon as any other agent would.
func (s *State) renameHost(h *host, j *musterv1.JoinRequest) *musterv1.Outcome {
	if replaced := s.pool.byName[j.Machine]; replaced != nil {
		s.removeHost(replaced, "was replaced by host "+h.name)
		if closed := replaced.rec.Scheduling; closed.GetState() != musterv1.Scheduling_STATE_UNSPECIFIED && !h.isDraining() && !h.awaitsDrain() {
			s.setScheduling(h, musterv1.Scheduling_STATE_CORDONED, closed.Reason, closed.Caller)
		}
	}
	s.core.LastHostRemoval = s.core.Number // a late copy of a join must not take the former name
	name := s.shared.pointer(j.Machine)
	for m, w := range s.ranksOn(h) {
		if slot, rec := s.lookup(m); rec.isHosted() && rec.machine() == h.name && rec.assigned() != musterv1.Assignment_STATE_ENDED {
			rec = rec.clone()
			rec.machineName = name
			s.replaceMember(w, slot, rec)
		}
	}
	return s.admitHost(h, j)
}

// checkHostSpec refuses a host that offers what no host can have.
func checkHostSpec(j *musterv1.JoinRequest) *musterv1.Outcome {
	spec := j.GetHost()
	switch {
	case j.Key == "":
		return refuseField(musterv1.Reason_REASON_INVALID, "key", "missing: an agent is recognised by its key")
	case j.Machine == "":
		return refuseField(musterv1.Reason_REASON_INVALID, "machine", "missing: it is the name of the host")
	case spec.GetSlots() == 0 || spec.GetSlots() > maxPerHost:
		return refuseField(musterv1.Reason_REASON_INVALID, "host.slots", "%d: must be 1 to %d", spec.GetSlots(), maxPerHost)
	case len(spec.Devices) > maxDevices || len(spec.Worlds) > maxReserved || proto.Size(spec) > MaxRequest/2:
		return refuseField(musterv1.Reason_REASON_INVALID, "host", "%d devices and %d worlds: at most %d and %d",
			len(spec.Devices), len(spec.Worlds), maxDevices, maxReserved)
	}
	if spec.MilliCpus > MaxMilliCPUs || spec.MemoryBytes > MaxMemory {
		return refuseField(musterv1.Reason_REASON_INVALID, "host", "%s", tooManyResources)
	}
	if err := ValidateFeatures(spec.Features); err != nil {
		return refuseField(musterv1.Reason_REASON_INVALID, "host.features", "%v", err)
	}
	for i, device := range spec.Devices {
		if device == "" || len(device) > MaxName || slices.Contains(spec.Devices[:i], device) {
			return refuseField(musterv1.Reason_REASON_INVALID, "host.devices", "device %.80q is empty, too long or given twice", device)
		}
	}
	for _, r := range spec.Worlds {
		if !fitsWorldName(r.GetWorld()) {
			return refuseField(musterv1.Reason_REASON_INVALID, "host.worlds", "a world's name has %d bytes: must be 1 to %d", len(r.GetWorld()), MaxName)
		}
	}
	return nil
}

// checkHostJoin refuses a join that is older than the last change of the host, or whose name
// another agent holds. h is nil if the name is free.
func (s *State) checkHostJoin(h *host, j *musterv1.JoinRequest) *musterv1.Outcome {
	renamed := s.renamedHost(j)
	if renamed != nil && s.hostRecord(renamed).incarnation > j.Issued {
		return s.refuseStaleHost(j)
	}
	if other := s.pool.byKey[j.Key]; other != nil && other != h && other != renamed && s.hostRecord(other).isAlive() {
		return refuse(musterv1.Reason_REASON_ALREADY_EXISTS,
			"host %s has the key of host %s, which is alive: if the state directory was copied from there, give this agent a new one (--state-dir); "+
				"if the host was renamed, wait %v", j.Machine, other.name, nanoseconds(s.leaseLeft(other)).Round(time.Second))
	}
	if h == nil {
		if s.core.LastHostRemoval > j.Issued {
			return s.refuseStaleHost(j)
		}
		if renamed != nil {
			return nil // the pool does not grow
		}
		if len(s.pool.hosts) >= maxHosts {
			return refuse(musterv1.Reason_REASON_FULL, "there are %d hosts: let some leave", len(s.pool.hosts))
		}
		return s.checkShare("hosts", 1, len(s.pool.hosts), maxHosts, countOf(s.pool.hosts, func(h *host) string { return h.rec.Team }))
	}
	present := s.hostRecord(h)
	if present.incarnation > j.Issued {
		return s.refuseStaleHost(j)
	}
	gone := j.HolderGoneNs != 0 && j.HolderGoneNs == s.lastReport.at(h.slot)
	if present.isAlive() && s.leaseLeft(h) >= 0 && present.key() != j.Key && !j.TakeOver && !gone {
		return refuse(musterv1.Reason_REASON_ALREADY_EXISTS,
			"another agent is host %s, and its lease still runs: give this agent another name (--machine), stop the other one and wait %v, or take over (--take-over)",
			j.Machine, nanoseconds(s.leaseLeft(h)).Round(time.Second))
	}
	return nil
}

func (s *State) refuseStaleHost(j *musterv1.JoinRequest) *musterv1.Outcome {
	return s.refuseNumber(musterv1.Reason_REASON_STALE,
		"host %s has changed since the request was first sent (number %d now): send it again with issued = that number if you still mean it",
		j.Machine, s.core.Number)
}

// leaseLeft returns the time until the lease of a host ends, in nanoseconds; negative after it.
func (s *State) leaseLeft(h *host) int64 {
	return s.expiryDeadline(s.hostRecord(h), s.lastReport.at(h.slot)) - s.core.ClockNs
}

// admitHost makes the caller a host, under a new incarnation. If it is the same agent as before, it
// keeps the programs that it runs; the programs of any other earlier agent have ended.
func (s *State) admitHost(h *host, j *musterv1.JoinRequest) *musterv1.Outcome {
	hostRec := &musterv1.HostRecord{Spec: j.Host}
	if other := s.pool.byKey[j.Key]; other != nil && other != h {
		hostRec.Scheduling, hostRec.Failures = other.rec.Scheduling, other.rec.Failures // it stays cordoned under a new name
		hostRec.Gpus = other.rec.Gpus
		s.removeHost(other, "has another name now")
	}
	earlier, same := s.hostRecord(h), false
	if h == nil {
		hostRec.Number = s.freeHostNumber()
	} else {
		same = j.Resumes && j.Key == earlier.key()
		s.supersede(s.pool.members, earlier)
		hostRec = proto.CloneOf(h.rec)
		hostRec.Spec = j.Host
		s.withdraw(h)
		s.dropHost(h)
	}
	hostRec.Owner, hostRec.Team = s.entry.rights.owner(), s.entry.rights.Team
	s.bindHost(j.Machine)
	rec := s.recordOfJoin(id.Host(hostRec.Number), musterv1.Mode_MODE_MANAGED_BY_SYSTEM, j, s.core.Settings.Timeouts)
	if same {
		rec.setHighestOrder(earlier.highestOrder())
	}
	s.putAlive(s.pool.members, rec)
	now := s.addHost(hostRec)
	if h != nil {
		now.places, now.used = h.places, h.used
	}
	s.putHost(now, hostRec)
	s.armDrain(now)
	s.emitHost(now, musterv1.Event_KIND_PROC_JOINED, "joined")
	for _, r := range j.Host.Worlds {
		s.reserve(now, r)
	}
	switch {
	case same:
		s.hostReturned(now, earlier)
	case h != nil:
		s.hostRestarted(now)
	}
	s.offer(now)
	s.offeredDevicesChanged(now)
	s.leaveUnfit(now.places)
	return s.joined(0, rec)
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

// reserve lets a world know of a host that is reserved for it. A world that is unknown is created,
// unless the host asks for a generation that has been.
func (s *State) reserve(h *host, r *musterv1.ReservedWorld) {
	name := r.World
	w := s.worlds[name]
	if r.Generation == 0 {
		s.own(w)
	}
	if w == nil && r.Generation == 0 && s.coversName(s.entry.rights, name) && s.jobWithName(name) == nil &&
		s.latestEnded(name) == nil && s.core.Phase == musterv1.Phase_PHASE_RUNNING && s.checkWorldCount() == nil {
		w = s.createWorld(name, s.core.Number, nil)
	}
	if w != nil && h.isReservedFor(w.rec) {
		w.reserved.Set(h.name, h)
		s.wait(w)
		s.touch(w)
	}
}

// hostReturned lets the worlds of an agent that has joined again go on.
func (s *State) hostReturned(h *host, earlier *record) {
	rec := s.hostRecord(h)
	for _, p := range h.places {
		w := s.worlds[p.World]
		if p.Place == 0 && w.rec.MasterHost == earlier.incarnation {
			s.setMaster(w, rec, w.rec.MasterPort)
		}
	}
	if len(s.pending[h.seat()]) > 0 {
		s.announce(rec)
	}
}

// declareAddress stores the address in the hello of a host. Ranks that start from now on get it as
// that of rank 0.
func (s *State) declareAddress(hm *musterv1.HelloMember) {
	h := s.hostAt(hm.Proc.GetRank())
	if !s.follows(hostsMayChangeAddress) || h == nil || hm.Address == "" || len(hm.Address) > MaxName || hm.Address == s.hostRecord(h).address() {
		return
	}
	earlier := s.hostRecord(h)
	rec := earlier.clone()
	rec.setTexts(earlier.key(), hm.Address, []byte(earlier.nonce()))
	s.replaceMember(s.pool.members, h.slot, rec)
	s.hostReturned(h, earlier)
}

// hostRestarted fails the programs that ended with the earlier agent. Spawn orders that it had not
// accepted get a new incarnation, because the agent may have acted on them.
func (s *State) hostRestarted(h *host) {
	s.endRanksOf(h, "its host was restarted", s.unassign)
	if s.follows(restartAwaitsOrders) {
		s.hostTargetsDone(h, false) // those of mayStillStart: the new agent never had their orders
	}
	for _, p := range h.places {
		s.scheduleSpawns(s.worlds[p.World])
	}
}

// releasePlaces ends the ranks of a host that has gone. Other hosts can take the places whose ranks
// were not started.
func (s *State) releasePlaces(h *host, why string) {
	s.hostTargetsDone(h, false)
	s.endRanksOf(h, "its host "+why, s.unassign)
	for _, p := range slices.Clone(h.places) {
		w := s.worlds[p.World]
		s.vacate(w, p)
		s.wait(w)
	}
	s.emitHost(h, musterv1.Event_KIND_PROC_LEFT, why)
}

// unassign takes a rank that has not begun back from its host.
func (s *State) unassign(w *world, slot Slot, rec *record) {
	s.cancelSpawn(w, rec)
	fresh := rec.clone()
	fresh.incarnation, fresh.order, fresh.machineName = s.draw(), 0, nil
	fresh.setAssigned(musterv1.Assignment_STATE_ASSIGNED)
	s.replaceMember(w, slot, fresh)
}

// removeHost removes a host and all that is known of it.
func (s *State) removeHost(h *host, why string) {
	s.releasePlaces(h, why)
	s.withdraw(h)
	s.dropHost(h)
	s.dropMember(s.pool.members, h.slot)
	s.entry.digest.dropped("host", h.rec)
	s.core.LastHostRemoval = s.core.Number
}

// hostLeft applies that a host leaves. One that is cordoned stays known for the retention, so that
// it is still cordoned when it returns. So does one with a GPU that is out, or was lately.
func (s *State) hostLeft(rec *record) {
	h := s.hostAt(rec.rank)
	if h.rec.Scheduling.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED && !s.hasGPUTrouble(h) {
		s.removeHost(h, "left")
		return
	}
	s.releasePlaces(h, "left")
	s.withdraw(h)
	fresh := rec.clone()
	fresh.setHealth(musterv1.Health_HEALTH_STOPPED, "left")
	s.replaceMember(s.pool.members, h.slot, fresh)
	s.offer(h)
	s.forgetLater(h)
}

// forgetLater sets the deadline after which a lost host is forgotten, if it has one now.
func (s *State) forgetLater(h *host) {
	t := Timer{Kind: TimerMember, Slot: h.slot, ID: s.recs.at(h.slot).incarnation}
	if at, ok := s.Deadline(t); ok && !s.recs.at(h.slot).isAlive() {
		t.AtNs = at
		s.timer(t)
	}
}

// forgetAt returns when a host is forgotten that is no longer alive; ok is false while it has
// places. If it was closed after its last report, its retention begins then.
func (s *State) forgetAt(h *host) (atNs int64, ok bool) {
	since := s.lastReport.at(h.slot)
	if h.rec.Scheduling.GetState() != musterv1.Scheduling_STATE_UNSPECIFIED {
		since = max(since, h.rec.Scheduling.SinceNs)
	}
	retention := s.core.Settings.GetRetentionNs()
	if slices.ContainsFunc(h.rec.Gpus, isBarred) { // a repair takes days
		retention = max(retention, relapseNs)
	}
	return since + retention, len(h.places) == 0
}

// endRanksOf fails the ranks whose spawn orders a host had accepted, and calls pending for those
// whose orders it had not.
func (s *State) endRanksOf(h *host, why string, pending func(*world, Slot, *record)) {
	for m, w := range s.ranksOn(h) {
		if slot, rec := s.lookup(m); rec.isRunning() {
			s.rankVanished(w, slot, rec, why)
		}
	}
	for m, w := range s.ranksOn(h) { // afterwards, since the end of a rank can order another one
		if slot, rec := s.lookup(m); rec.assigned() == musterv1.Assignment_STATE_ASSIGNED {
			pending(w, slot, rec)
		}
	}
}

// ranksOn yields the seats of the ranks that a host has, with their worlds.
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

// emitHost emits an event about a host.
func (s *State) emitHost(h *host, kind musterv1.Event_Kind, text string) {
	s.emitMember(s.pool.members, kind, s.hostRecord(h), fmt.Sprintf("host %s %s", h.name, text))
}

// An agent drops the parts of an order that it does not know. So it declares its features, and a
// world only gets hosts that have all those that it needs: those that it names, and those that its
// settings imply.

const (
	maxFeatures    = 32
	maxFeatureName = 32
)

// ValidateFeatures checks the features of a host, or those that a world needs.
func ValidateFeatures(features []string) error {
	if len(features) > maxFeatures {
		return fmt.Errorf("%d features: at most %d", len(features), maxFeatures)
	}
	other := func(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') && r != '-' }
	for i, name := range features {
		if name == "" || len(name) > maxFeatureName || strings.ContainsFunc(name, other) {
			return fmt.Errorf("feature %+.80q: use 1 to %d lower case letters, digits or '-'", name, maxFeatureName)
		}
		if i > 0 && features[i-1] >= name {
			return fmt.Errorf("feature %s follows %s: sort them, and give each once", name, features[i-1])
		}
	}
	return nil
}

const (
	featureSignalGroup = "signal-group" // it knows Exec.SignalTo
	featureNotices     = "notices"      // it knows Notices
	featureUpload      = "upload"       // it knows SpawnOrder.Upload
	// Earlier agents take ranks with the same devices for rivals, and end one for the other.
	featureGPUs = "gpus"
)

// needsOf returns the features that the hosts of a world must have.
func needsOf(spec *musterv1.WorldSpec) []string {
	needs := spec.GetNeeds()
	add := func(isImplied bool, feature string) {
		if isImplied && !slices.Contains(needs, feature) {
			needs = append(slices.Clip(needs), feature)
		}
	}
	add(spec.GetExec().GetSignalTo() == musterv1.Exec_SIGNAL_TO_GROUP, featureSignalGroup)
	add(spec.GetExec().GetMpirun(), featureMpirun)
	add(spec.GetExec().GetJax(), featureJAX)
	add(spec.GetExec().GetMpi(), featurePMI)
	add(spec.GetWarn() != nil, featureNotices)
	add(spec.GetUpload() != nil, featureUpload)
	add(spec.GetLogFile() != "", featureLogFile)
	add(spec.GetPrivate(), featurePrivate)
	add(spec.GetEnvironment() != nil, featureEnvironment)
	add(spec.GetResources() != nil && spec.Resources.Gpus != nil, featureGPUs)
	return needs
}

// checkSignalTo refuses to change the receiver of signals to one that a host of w does not know. An
// update keeps the hosts, and the ranks would end to wait for others.
func (s *State) checkSignalTo(w *world, exec *musterv1.Exec) *musterv1.Outcome {
	if exec.GetSignalTo() != musterv1.Exec_SIGNAL_TO_GROUP {
		return nil
	}
	for _, p := range w.places.Values() {
		if h := s.hostAt(p.Host); h.lacks(featureSignalGroup) {
			return refuseField(musterv1.Reason_REASON_CONTRADICTS, "exec.signal_to",
				"world %s runs on host %s, whose agent lacks the feature %s: upgrade that agent first", w.rec.World, h.name, featureSignalGroup)
		}
	}
	return nil
}

func (h *host) lacks(feature string) bool { return !slices.Contains(h.rec.Spec.GetFeatures(), feature) }

// declareFeatures stores the features, processors and memory in the hello of a host. Version 2
// begins with a new leader, which every host greets. So an agent that was upgraded before the
// servers need not join again.
func (s *State) declareFeatures(hm *musterv1.HelloMember) {
	h := s.hostAt(hm.Proc.GetRank())
	if !s.follows(HostsDeclareFeatures) || h == nil {
		return
	}
	spec := h.rec.Spec
	cpus, memory := cmp.Or(hm.MilliCpus, spec.MilliCpus), cmp.Or(hm.MemoryBytes, spec.MemoryBytes)
	if slices.Equal(spec.Features, hm.Features) && cpus == spec.MilliCpus && memory == spec.MemoryBytes {
		return
	}
	rec := proto.CloneOf(h.rec)
	rec.Spec.Features, rec.Spec.MilliCpus, rec.Spec.MemoryBytes = hm.Features, cpus, memory
	if s.checkHostRecord(rec) != nil {
		return
	}
	s.withdraw(h)
	s.putHost(h, rec)
	s.offer(h)
	s.leaveUnfit(h.places)
}

// A process can hang in the kernel, so that SIGKILL does not end it. Its world goes on without it.
// Its host names it in each hello, and offers neither its slot nor its devices until it has ended.

// maxSurvivorBytes bounds the survivors of a host. Further ones are ignored.
const maxSurvivorBytes = 16 << 10

// fittingSurvivors returns the first survivors that fit the record of a host.
func fittingSurvivors(all []*musterv1.Survivor) []*musterv1.Survivor {
	const framing = 8
	size := 0
	for i, one := range all {
		if size += framing + proto.Size(one); size > maxSurvivorBytes {
			return all[:i:i]
		}
	}
	return all
}

// noteSurvivors stores the survivors of a hello.
func (s *State) noteSurvivors(hm *musterv1.HelloMember) {
	h, now := s.hostAt(hm.Proc.GetRank()), fittingSurvivors(hm.Survivors)
	isSame := func(a, b *musterv1.Survivor) bool { return proto.Equal(a, b) }
	if !s.follows(BoundsHolding) || h == nil || slices.EqualFunc(h.rec.Survivors, now, isSame) {
		return
	}
	s.withdraw(h)
	s.updateHost(h, func(rec *musterv1.HostRecord) { rec.Survivors = now })
	s.offer(h)
	s.offeredDevicesChanged(h)
}

// offeredDevicesChanged notes for the scheduler that the worlds of a host may free other room now.
func (s *State) offeredDevicesChanged(h *host) {
	for _, p := range h.places {
		s.worldChanged(s.worlds[p.World])
	}
}

// roomFreedBy returns the room that the host of a place gets back when the place ends. The state
// and the scheduler both count with it, so they agree on what a preemption gains.
func (s *State) roomFreedBy(w *world, p *musterv1.PlaceRecord) Room {
	return roomOfPlace(w.rec, p).Minus(s.hostAt(p.Host).withheld(p.Devices))
}

// withheld returns those of some devices that the end of their place does not free.
func (h *host) withheld(devices []string) (room Room) {
	for _, device := range devices {
		if !h.offersDevice(device) {
			room.GPUs++
		}
	}
	return room
}

// offersDevice reports whether the agent offers a device that is not out, and no survivor has it.
func (h *host) offersDevice(device string) bool {
	return slices.Contains(h.rec.Spec.GetDevices(), device) && !h.survivorHas(device) && !isOut(h.gpu(device))
}

func (h *host) survivorHas(device string) bool {
	return slices.ContainsFunc(h.rec.Survivors, func(one *musterv1.Survivor) bool { return slices.Contains(one.GetDevices(), device) })
}

// survivorRoom returns the slots of the survivors. One whose world has yet to leave counts twice.
func (h *host) survivorRoom() Room { return Room{Slots: int64(len(h.rec.Survivors))} }
