package fsm

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// A program can provoke an Xid wherever it runs, and its restarts would be free. So each job lists
// the Xids of its GPUs. One that it has had on three GPUs within a day is its own fault.

const (
	strikesToConvict, strikesNs = 3, day
	maxStrikes                  = 16
)

// strikesOf returns the recent strikes of a world, or of its job.
func (s *State) strikesOf(w *musterv1.WorldRecord) []*musterv1.GPUFault {
	all := w.GpuStrikes
	if r, _ := s.roleOf(w); r != nil {
		all = r.job.rec.GpuStrikes
	}
	return slices.DeleteFunc(slices.Clone(all), func(f *musterv1.GPUFault) bool { return s.core.ClockNs-f.AtNs > strikesNs })
}

// convicting returns the strikes with an Xid if they are enough; else nil.
func convicting(strikes []*musterv1.GPUFault, xid uint32) []*musterv1.GPUFault {
	alike := slices.DeleteFunc(slices.Clone(strikes), func(f *musterv1.GPUFault) bool { return f.Xid != xid })
	if len(alike) < strikesToConvict {
		return nil
	}
	return alike
}

// strike counts a fault against a world, and reports whether its program has provoked it. Then the
// GPUs return that the same Xid has taken out.
func (s *State) strike(w *musterv1.WorldRecord, h *host, f *musterv1.GPUFault) (provoked bool) {
	strikes := s.strikesOf(w)
	isHere := func(old *musterv1.GPUFault) bool { return old.Host == h.name && old.Device == f.Device }
	if f.Kind != musterv1.GPUNews_KIND_XID { // the driver may ask for a reset because of such an Xid
		return f.Kind == musterv1.GPUNews_KIND_NEEDS_RESET &&
			slices.ContainsFunc(strikes, func(old *musterv1.GPUFault) bool { return isHere(old) && convicting(strikes, old.Xid) != nil })
	}
	strikes = slices.DeleteFunc(strikes, func(old *musterv1.GPUFault) bool { return isHere(old) && old.Xid == f.Xid })
	strikes = append(strikes[max(0, len(strikes)-maxStrikes+1):],
		&musterv1.GPUFault{Host: h.name, Device: f.Device, Xid: f.Xid, AtNs: f.AtNs})
	if r, _ := s.roleOf(w); r != nil {
		s.updateJob(r.job, func(rec *musterv1.JobRecord) { rec.GpuStrikes = strikes })
	} else {
		s.updateRecord(w.Generation, func(rec *musterv1.WorldRecord) { rec.GpuStrikes = strikes })
	}
	alike := convicting(strikes, f.Xid)
	for _, old := range alike {
		other := s.pool.byName[old.Host]
		if other == nil {
			continue
		}
		if out := other.gpu(old.Device).GetOut(); out.GetKind() == f.Kind && out.Xid == f.Xid && out.AtNs == old.AtNs {
			s.updateGPU(other, old.Device, func(g *musterv1.GPUState) { g.Out, g.Boot, g.NeedsOperator = nil, "", false })
		}
	}
	return alike != nil
}
