package agent

import (
	"muster/cmd/internal/host/cores"
	"muster/cmd/internal/host/hardware"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/sys/proc"
	musterv1 "muster/proto/muster/v1"
)

// A rank with a whole number of CPUs is pinned to that many, so that its libraries start the right
// number of threads. Package cores chooses them. They are stored in the rank's control group, so
// they also apply to commands beside the rank, and to its parked process.
//
// The agent pins only if it enforces quotas, and if the CPUs that it offers are really its own.
// A host that offers more is overcommitted on purpose. An agent under a quota, as in a container,
// shares its CPUs with others whose locks it may not see.
//
// Nor does it pin if its cores differ in speed. Some rank would be confined to the slow ones, even
// while fast ones are idle, and would delay all its peers. The kernel's scheduler avoids that.

const milliPerCPU = 1000

// openCores prepares the pinning of ranks, if this host pins. It needs the control groups.
func (a *Agent) openCores() {
	if !a.cfg.Confinement.PinCPUs {
		return
	}
	own := proc.OwnCPUs()
	usable, _ := hardware.Capacity()
	isUnderQuota := int(usable) < len(own)*milliPerCPU
	if isUnderQuota || a.cfg.Offer.GetMilliCpus() > usable {
		a.log.Info("ranks are not pinned to CPUs, since this host offers more than it has to itself", "cpus", own.String())
		return
	}
	sysfs := cores.Sysfs("/sys")
	if sysfs.DifferInSpeed(own) {
		a.log.Info("ranks are not pinned to CPUs, since this host has both fast and slow cores", "cpus", own.String())
		return
	}
	a.cores = cores.NewPool(sysfs.Describe(own))
}

// mayStray reports whether Open MPI's own binding could move a rank off the CPUs that this host has
// meant for it. That includes an unpinned rank, since the first cores may be slow, or belong to a
// pinned rank. Open MPI stays within a cpuset, so scripts keep their usual binding there.
func (s *rankStart) mayStray() bool {
	a := s.agent
	choosesCPUs := a.groups != nil && a.cfg.Confinement.PinCPUs && limitsOf(s.order).MilliCPUs > 0
	if !choosesCPUs {
		return false
	}
	isConfined := s.cpus != nil && a.groups.EnforcesPins()
	return !isConfined
}

// takeCPUs chooses the CPUs of a rank. The agent holds them until releaseCPUs.
func (s *rankStart) takeCPUs() error {
	a, order := s.agent, s.order
	milliCPUs := limitsOf(order).MilliCPUs
	isWhole := milliCPUs > 0 && milliCPUs%milliPerCPU == 0
	lendsItsRoom := order.GetExec().GetMpirun() && order.GetLocalRank() > 0 // see mpirunKind.room
	if a.cores == nil || !isWhole || lendsItsRoom {
		return nil
	}
	request := cores.Request{Count: int(milliCPUs / milliPerCPU)}
	request.Former, request.Avoided = a.standbys.cpus(seat{machine.GenerationOf(order), order.GetProc().GetRank()})
	for _, device := range devicesComputedOn(order) {
		if where := a.gpus.Locality(device); where != nil && where.NumaNode != nil {
			request.Nodes = append(request.Nodes, int(*where.NumaNode))
		}
	}
	s.cpus = a.cores.Take(request)
	if s.cpus == nil {
		a.logOf(s.rank).Info("rank runs unpinned, since too few CPUs of this machine are free", "cpus", request.Count)
		return nil
	}
	a.pinned.Store(s.rank.Number, s.cpus)
	return nil
}

// releaseCPUs frees the CPUs of the run with a spawn order, if this agent has pinned it.
func (a *Agent) releaseCPUs(order uint64) {
	if cpus, ok := a.pinned.LoadAndDelete(order); ok {
		a.cores.Release(cpus.(proc.CPUs))
	}
}

// devicesComputedOn returns a rank's own part of the GPUs that it sees.
func devicesComputedOn(order *musterv1.SpawnOrder) []string {
	devices, ranks := order.GetDevices(), int(order.GetLocalWorldSize())
	seesOnlyOwn := order.GetExec().GetDevicesPerProc() > 0
	if seesOnlyOwn || order.GetExec().GetMpirun() || len(devices) < ranks || ranks == 0 {
		return devices
	}
	each := len(devices) / ranks
	first := min(int(order.GetLocalRank()), ranks-1) * each
	return devices[first : first+each]
}

// cpus returns the CPUs of the process that is parked for a seat, and those of all parked ones.
func (all *standbys) cpus(at seat) (own, ofAll proc.CPUs) {
	all.mu.Lock()
	defer all.mu.Unlock()
	for where, s := range all.bySeat {
		s.mu.Lock()
		if s.parked != nil {
			ofAll = append(ofAll, s.spec.Group.PinnedTo()...)
			if where == at {
				own = s.spec.Group.PinnedTo()
			}
		}
		s.mu.Unlock()
	}
	return own, ofAll
}
