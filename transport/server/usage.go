package server

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// addUsage adds to the running ranks of a view what their hosts have last reported. The state names
// the host of a rank, so no other one can speak for it.
func (s *Server) addUsage(view *musterv1.ViewResponse) {
	for _, w := range view.GetWorlds() {
		var machine string
		var runs *musterv1.HostUsage_World
		for _, p := range w.GetProcs() {
			if p.GetAssignment().GetState() != musterv1.Assignment_STATE_STARTED {
				continue
			}
			if p.Machine != machine { // the ranks of a host are adjacent
				machine = p.Machine
				runs = s.usageBeside(p.Proc)
			}
			if i := slices.Index(runs.GetOrders(), p.Assignment.Order); i >= 0 {
				p.Usage = rankUsageAt(runs, i)
			}
		}
	}
}

// rankUsageAt returns the usage of the run that has index i in the report of a host.
func rankUsageAt(runs *musterv1.HostUsage_World, i int) *musterv1.RankUsage {
	usage := &musterv1.RankUsage{
		MemoryBytes:     runs.MemoryBytes[i],
		PeakMemoryBytes: runs.PeakMemoryBytes[i],
		CpuNs:           runs.CpuNs[i],
		Standby:         standbyOf(runs, runs.Orders[i]),
	}
	if len(runs.Gpus) > 0 && proto.Size(runs.Gpus[i]) > 0 {
		usage.Gpus = runs.Gpus[i]
	}
	return usage
}

// usageBeside returns what the host of a rank has reported for that world; nil if nothing.
func (s *Server) usageBeside(rank *musterv1.ProcRef) *musterv1.HostUsage_World {
	var host *musterv1.ProcRef
	s.local(func(st *fsm.State) { host = st.HostOf(rank) })
	for _, w := range s.cfg.Sessions.Usage(host).GetWorlds() {
		if w.World == rank.GetWorld() {
			return w
		}
	}
	return nil
}

// addMissingFeatures adds to hosts why they enforce no limits, why they run no images, whether they
// follow changes of the settings, and how much memory their ranks use.
func (s *Server) addMissingFeatures(hosts []*musterv1.HostView) {
	for _, h := range hosts {
		h.FollowsSettings = s.cfg.Sessions.FollowsSettings(h.Proc)
		usage := s.cfg.Sessions.Usage(h.Proc)
		h.NoLimits, h.NoImages, h.NoFence = usage.GetNoLimits(), usage.GetNoImages(), usage.GetNoFence()
		for _, world := range usage.GetWorlds() {
			for _, bytes := range world.MemoryBytes {
				h.MeasuredMemoryBytes += bytes
			}
		}
	}
}
