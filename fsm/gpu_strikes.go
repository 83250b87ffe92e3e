package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A program can provoke an Xid wherever it runs, and its restarts would be free. So each job lists
// the faults of its GPUs. Those of one host in one attempt are one strike, since a board fails as a
// whole. They share their AtUnixMs. Three strikes alike within a day are the job's own fault.

const (
	strikesToConvict, strikesNs = 3, day
	maxStrikes                  = 16
	// A world with more GPUs meets real faults sooner, so its strikes expire in proportion.
	strikesGPUs = 256
)

// strikesOf returns the recent strikes of a world, or of its job.
func (s *State) strikesOf(w *musterv1.WorldRecord) []*musterv1.GPUFault {
	all := w.GpuStrikes
	if r, _ := s.roleOf(w); r != nil {
		all = r.job.rec.GpuStrikes
	}
	_, gpus := sizeOfSpec(w.Spec)
	lastNs := strikesNs / int64(max(gpus/strikesGPUs, 1))
	return slices.DeleteFunc(slices.Clone(all), func(f *musterv1.GPUFault) bool { return s.core.ClockNs-f.AtNs > lastNs })
}

// areAlike reports whether two faults are the same Xid, or the same verdict from any source.
func areAlike(a, b *musterv1.GPUFault) bool {
	return a.Kind == b.Kind && (isVerdict(a) || a.Xid == b.Xid)
}

// convicting returns the faults like f if they are enough; else nil. Two strikes of several GPUs
// each are, since a wide job may leave no room for a third. That omits the verdicts that all GPUs
// of a broken host get.
func convicting(strikes []*musterv1.GPUFault, f *musterv1.GPUFault) []*musterv1.GPUFault {
	alike := slices.DeleteFunc(slices.Clone(strikes), func(old *musterv1.GPUFault) bool { return !areAlike(old, f) })
	gpus, wide := map[int64]int{}, 0
	for _, old := range alike {
		if gpus[old.AtUnixMs]++; gpus[old.AtUnixMs] == 2 && (!isVerdict(f) || f.Kind == musterv1.GPUNews_KIND_NEEDS_RESET) {
			wide++
		}
	}
	if len(gpus) < strikesToConvict && wide < 2 {
		return nil
	}
	return alike
}

// withFault adds a fault of w to the strikes. A GPU that fails alike again stays in its strike.
func (s *State) withFault(strikes []*musterv1.GPUFault, w *musterv1.WorldRecord, t gpuTrouble) []*musterv1.GPUFault {
	f, sinceNs := proto.CloneOf(t.fault), w.AttemptSinceNs
	f.Host = t.host.name
	isOwn := func(p *musterv1.PlaceRecord) bool { return p.World == w.World }
	if w.Ended == 0 && !slices.ContainsFunc(s.placesOnGPU(t.host, f.Device), isOwn) {
		sinceNs = t.sinceNs // the attempt that had the GPU is over
	} else if r, _ := s.roleOf(w); r != nil && r.job.isArray() {
		sinceNs = max(sinceNs, f.AtNs-lateGPUNs)
	}
	for _, old := range strikes {
		f.AtUnixMs = max(f.AtUnixMs, old.AtUnixMs+1)
	}
	for i, old := range strikes {
		if old.Host == f.Host && areAlike(old, f) && (old.AtNs > sinceNs || old.Device == f.Device) {
			if f.AtUnixMs = old.AtUnixMs; old.Device == f.Device {
				return append(slices.Delete(strikes, i, i+1), f)
			}
		}
	}
	return append(strikes[max(0, len(strikes)-maxStrikes+1):], f)
}

// strike counts a fault against a world, and reports whether its program has provoked it. Then the
// GPUs return that the same Xid has taken out.
func (s *State) strike(w *musterv1.WorldRecord, t gpuTrouble) (provoked bool) {
	f, g := t.fault, t.host.gpu(t.fault.Device)
	if f.Kind == musterv1.GPUNews_KIND_SWITCH || isVerdict(f) && g.GetReturnedNs() != 0 && s.mayRelapse(g) {
		return false // an operator may have returned a GPU that was still broken
	}
	strikes := s.withFault(s.strikesOf(w), w, t)
	if r, _ := s.roleOf(w); r != nil {
		s.updateJob(r.job, func(rec *musterv1.JobRecord) { rec.GpuStrikes = strikes })
	} else {
		s.updateRecord(w.Generation, func(rec *musterv1.WorldRecord) { rec.GpuStrikes = strikes })
	}
	if isVerdict(f) { // it may also follow an Xid that the job has provoked there
		return slices.ContainsFunc(strikes, func(old *musterv1.GPUFault) bool {
			return old.Host == t.host.name && old.Device == f.Device && convicting(strikes, old) != nil
		})
	}
	alike := convicting(strikes, f)
	for _, old := range alike {
		other := s.pool.byName[old.Host]
		if other == nil {
			continue
		}
		if g := other.gpu(old.Device); g.GetOut() != nil && areAlike(g.Out, f) && g.Out.AtNs == old.AtNs && !g.NeedsOperator {
			s.updateGPU(other, old.Device, func(g *musterv1.GPUState) { g.Out, g.Boot = nil, "" })
		}
	}
	return alike != nil
}

// endCulprit ends a world, or its whole job, since each further attempt or task would cost a GPU.
func (s *State) endCulprit(rec *musterv1.WorldRecord, cause *musterv1.Cause) {
	end, w := failed("it has left several GPUs unusable: "+cause.Text), s.byGeneration[rec.Generation]
	switch r, _ := s.roleOf(rec); {
	case r != nil && !r.job.hasEnded():
		s.stopJob(r.job, end, 0)
	case w != nil && w.rec.Stop != 0:
		s.endInstead(w, end)
	case w != nil:
		s.beginStop(endAll([]*world{w}, end), false, 0, end.Reason)
	}
}
