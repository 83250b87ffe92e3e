package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Incidents: has a program provoked the faults of its GPUs? rules_failure_gpu_faults.go has what
// follows.
//
// A program can provoke a fatal Xid wherever it runs. Each restart would then be free, and take
// another GPU out. So each job, and each world without a job, lists the fatal faults of its GPUs in
// the field gpu_strikes. Only new faults on hosts of the pool count. The failure of a switch does
// not, nor does a diagnosis of a GPU that an operator has returned and that failed within a week.
//
// Faults that are alike and hit one attempt form one incident, since a board fails as a whole and a
// fabric reaches many hosts. The program has provoked a fault if the last day has three incidents
// of that fault, or two that each hit several GPUs. There are these exceptions:
//
//   - Tasks share no attempt, so in an array only faults within 10 s form one incident.
//   - A GPU that fails alike again stays in its incident. Another host's late poll joins it, too.
//   - Two incidents never suffice for a diagnosis, except for the request for a reset.
//   - A diagnosis needs no incidents of its own if another fault of its GPU was provoked.
//   - The day is divided by the number of times that the job has 256 GPUs.
//
// For example, Xid 119 hits one GPU each at 0 h, 7 h and 14 h, in three attempts. A job of 8 GPUs
// has provoked the third. A job of 512 GPUs has not, since its faults count for only 12 h.

const (
	// incidentsToBlameProgram is the number of incidents that show a fault to be provoked.
	incidentsToBlameProgram = 3
	// wideIncidentsToBlameProgram is that number for incidents that each hit several GPUs.
	wideIncidentsToBlameProgram = 2
	// incidentWindowNs is how long a fault counts.
	incidentWindowNs = day
	// incidentWindowGPUs is the size of a job, in GPUs, for which that window is meant. A larger
	// job meets real faults sooner, so its window shrinks in proportion.
	incidentWindowGPUs = 256
	// maxIncidentFaults bounds the faults that a job or world lists.
	maxIncidentFaults = 16
)

// recordIncident counts a fatal fault against a world or its job, and reports whether the program
// has provoked it. If that holds for an Xid, the GPUs return that the same Xid has taken out.
func (s *State) recordIncident(w *musterv1.WorldRecord, observed observedGPUFault) (provoked bool) {
	h, f := observed.host, observed.fault
	if f.Kind == musterv1.GPUNews_KIND_SWITCH {
		return false
	}
	g := h.gpu(f.Device)
	if isDriverDiagnosis(f) && g.GetReturnedNs() != 0 && s.hasFailedRecently(g) {
		return false // An operator may have returned a GPU that was still broken.
	}

	faults := s.addIncidentFault(s.recentIncidentFaults(w), w, observed)
	if r, _ := s.roleOf(w); r != nil {
		s.updateJob(r.job, func(rec *musterv1.JobRecord) { rec.GpuStrikes = faults })
	} else {
		s.updateWorldRecord(w.Generation, func(rec *musterv1.WorldRecord) { rec.GpuStrikes = faults })
	}

	if isDriverDiagnosis(f) {
		// The diagnosis counts as provoked if any listed fault of this GPU is. That may be an
		// earlier Xid, even if the diagnosis has too few incidents of its own.
		return slices.ContainsFunc(faults, func(listed *musterv1.GPUFault) bool {
			return listed.Host == h.name && listed.Device == f.Device && provokedFaults(faults, listed) != nil
		})
	}
	provokedXids := provokedFaults(faults, f)
	for _, xid := range provokedXids {
		s.returnGPUOfProvokedXid(xid)
	}
	return provokedXids != nil
}

// recentIncidentFaults returns a copy of the faults that still count against a world, or against
// its job if it has one.
func (s *State) recentIncidentFaults(w *musterv1.WorldRecord) []*musterv1.GPUFault {
	faults := w.GpuStrikes
	if r, _ := s.roleOf(w); r != nil {
		faults = r.job.rec.GpuStrikes
	}
	windowNs := incidentWindowNs / max(s.exposedGPUs(w)/incidentWindowGPUs, 1)
	hasExpired := func(f *musterv1.GPUFault) bool { return s.core.ClockNs-f.AtNs > windowNs }
	return slices.DeleteFunc(slices.Clone(faults), hasExpired)
}

// exposedGPUs returns the number of GPUs whose faults count against w or its job. For an array,
// those are the GPUs of the tasks that run.
func (s *State) exposedGPUs(w *musterv1.WorldRecord) int64 {
	_, own := sizeOfSpec(w.Spec)
	ownRole, _ := s.roleOf(w)
	if ownRole == nil || !s.follows(attemptIsOneIncident) {
		return int64(own)
	}
	var all int64
	for _, r := range ownRole.job.roles {
		_, each := sizeOfSpec(r.spec().World)
		worlds := r.size
		if r.job.isArray() {
			worlds = r.countReplicas().Running
		}
		all += int64(each) * int64(worlds)
	}
	return max(all, int64(own))
}

// addIncidentFault adds a new fault of w to a list, which it may change in place. The fault joins
// the present incident, or else begins another. If a GPU fails alike again, the new fault replaces
// the old one in its incident. So one broken GPU never makes several incidents.
func (s *State) addIncidentFault(
	faults []*musterv1.GPUFault, w *musterv1.WorldRecord, observed observedGPUFault,
) []*musterv1.GPUFault {
	f := proto.CloneOf(observed.fault)
	f.Host = observed.host.name
	sinceNs := s.incidentSinceNs(w, observed)
	setIncidentID(f, unusedIncidentID(faults, f.AtUnixMs))
	for i, old := range faults {
		isOfSameHost := old.Host == f.Host
		mayBelongTogether := isOfSameHost || s.follows(attemptIsOneIncident)
		if !mayBelongTogether || !areAlikeFaults(old, f) {
			continue
		}
		if isOfSameHost && old.Device == f.Device {
			setIncidentID(f, incidentID(old))
			return append(slices.Delete(faults, i, i+1), f)
		}
		// Another host may find the same fault only with its next poll, during the next attempt.
		mayBeLateReport := !isOfSameHost && beginsIncident(faults, i) && old.AtNs > observed.earliestNs()
		if old.AtNs > sinceNs || mayBeLateReport {
			setIncidentID(f, incidentID(old))
		}
	}
	if len(faults) == maxIncidentFaults && s.follows(attemptIsOneIncident) {
		i := mostDispensableFault(faults)
		faults = slices.Delete(faults, i, i+1)
	}
	kept := faults[max(0, len(faults)-maxIncidentFaults+1):]
	return append(kept, f)
}

// beginsIncident reports whether the i-th fault is the first listed one of its incident.
func beginsIncident(faults []*musterv1.GPUFault, i int) bool {
	isOfSameIncident := func(f *musterv1.GPUFault) bool { return incidentID(f) == incidentID(faults[i]) }
	return !slices.ContainsFunc(faults[:i], isOfSameIncident)
}

// mostDispensableFault returns the index of the fault that a full list drops. That is the oldest
// one of the largest incident, so that an incident on many hosts does not erase the others.
func mostDispensableFault(faults []*musterv1.GPUFault) (index int) {
	sizes := map[int64]int{}
	for _, f := range faults {
		sizes[incidentID(f)]++
	}
	for i, f := range faults {
		if sizes[incidentID(f)] > sizes[incidentID(faults[index])] {
			index = i
		}
	}
	return index
}

// incidentSinceNs returns the time after which an earlier fault belongs to the same incident as a
// new fault of w.
func (s *State) incidentSinceNs(w *musterv1.WorldRecord, observed observedGPUFault) int64 {
	isOwn := func(p *musterv1.PlaceRecord) bool { return p.World == w.World }
	if w.Ended == 0 && !slices.ContainsFunc(s.placesOnGPU(observed.host, observed.fault.Device), isOwn) {
		// w lives, but has given the GPU up. Its AttemptSinceNs may belong to a later attempt.
		return observed.sinceNs
	}
	if r, _ := s.roleOf(w); r != nil && r.job.isArray() {
		// Tasks share no attempt, so only faults within a few seconds belong together.
		return max(w.AttemptSinceNs, observed.fault.AtNs-lateGPUFaultNs)
	}
	return w.AttemptSinceNs
}

// incidentID returns the number that the listed faults of one incident share. GPUFault has no field
// for it, so the time for display serves as the key.
func incidentID(f *musterv1.GPUFault) int64 { return f.AtUnixMs }

// setIncidentID makes a fault part of an incident.
func setIncidentID(f *musterv1.GPUFault, id int64) { f.AtUnixMs = id }

// unusedIncidentID returns the id for a new incident. That is the present time, unless the id must
// be greater to exceed all listed ids.
func unusedIncidentID(faults []*musterv1.GPUFault, nowUnixMs int64) int64 {
	id := nowUnixMs
	for _, f := range faults {
		id = max(id, incidentID(f)+1)
	}
	return id
}

// areAlikeFaults reports whether two faults are the same Xid, or the same diagnosis from any
// source.
func areAlikeFaults(a, b *musterv1.GPUFault) bool {
	if a.Kind != b.Kind {
		return false
	}
	return isDriverDiagnosis(a) || a.Xid == b.Xid
}

// provokedFaults returns the listed faults that are like f, if they form enough incidents to blame
// the program. Otherwise it returns nil.
//
// Two incidents suffice if each hit several GPUs, since a large job may not fit a third time. But a
// broken host gives all its GPUs the same diagnosis. So a diagnosis always needs three incidents,
// unless it is the request for a reset.
func provokedFaults(faults []*musterv1.GPUFault, f *musterv1.GPUFault) []*musterv1.GPUFault {
	differs := func(listed *musterv1.GPUFault) bool { return !areAlikeFaults(listed, f) }
	alike := slices.DeleteFunc(slices.Clone(faults), differs)
	gpusByIncident := map[int64]int{}
	wideIncidents := 0
	for _, listed := range alike {
		gpusByIncident[incidentID(listed)]++
		if gpusByIncident[incidentID(listed)] == 2 {
			wideIncidents++
		}
	}
	mayShowBrokenHost := isDriverDiagnosis(f) && f.Kind != musterv1.GPUNews_KIND_NEEDS_RESET
	switch {
	case len(gpusByIncident) >= incidentsToBlameProgram:
		return alike
	case wideIncidents >= wideIncidentsToBlameProgram && !mayShowBrokenHost:
		return alike
	default:
		return nil
	}
}

// returnGPUOfProvokedXid returns a GPU to service if it is still out for this very Xid, and needs
// no operator. A second fault within a week keeps a GPU out until an operator returns it
// (takeGPUOut), but this Xid does not count as the first.
func (s *State) returnGPUOfProvokedXid(xid *musterv1.GPUFault) {
	h := s.pool.byName[xid.Host]
	if h == nil {
		return
	}
	g := h.gpu(xid.Device)
	isOutForXid := g.GetOut() != nil && areAlikeFaults(g.Out, xid) && g.Out.AtNs == xid.AtNs
	if isOutForXid && !g.NeedsOperator && !g.ClosesHost {
		s.updateGPU(h, xid.Device, func(g *musterv1.GPUState) {
			g.Out = nil
			g.Boot = ""
		})
	}
}

// failProvokingWorld ends a world that has provoked a diagnosis, or its whole job. Each further
// attempt or task would cost another GPU. The world may have ended already.
func (s *State) failProvokingWorld(rec *musterv1.WorldRecord, cause *musterv1.Cause) {
	end := failed("it has left several GPUs unusable: " + cause.Text)
	w := s.byGeneration[rec.Generation]
	r, _ := s.roleOf(rec)
	switch {
	case r != nil && !r.job.hasEnded():
		s.stopJob(r.job, end, 0)
	case w != nil && w.rec.Stop != 0:
		s.endInsteadOfRestart(w, end)
	case w != nil:
		s.stopRanks(endAll([]*world{w}, end), end.Reason)
	}
}
