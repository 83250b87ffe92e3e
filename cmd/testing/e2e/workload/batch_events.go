package workload

import (
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// This file has the events that strike the jobs of RunBatchJobs.

// ranks returns the ranks of all living worlds that have a host.
func (u *batchUser) ranks() (all []*musterv1.ProcView) {
	for _, w := range insist(u.cfg, "", u.admin.View, &musterv1.ViewRequest{}).GetWorlds() {
		all = append(all, w.Procs...)
	}
	return slices.DeleteFunc(all, func(p *musterv1.ProcView) bool { return p.Machine == "" })
}

// someRank waits for up to some time, and draws one of the ranks; nil if there is none.
func (u *batchUser) someRank(within time.Duration) *musterv1.ProcView {
	time.Sleep(time.Duration(u.Int64N(int64(within))))
	ranks := u.ranks()
	if len(ranks) == 0 {
		return nil
	}
	return drawOne(u.dice, ranks...)
}

func awaitsImage(p *musterv1.ProcView) bool {
	return p.Assignment.GetImageWait() != musterv1.Assignment_IMAGE_WAIT_UNSPECIFIED
}

// isReleased reports whether the host of a rank needs nothing more from the cluster to start it.
func isReleased(p *musterv1.ProcView) bool { return p.Assignment.GetOrder() != 0 && !awaitsImage(p) }

// lostGPU is a GPU that stays out. The cluster cannot recall a run that it has released, so such a
// run may still start on it, however late. No other run may.
type lostGPU struct {
	gpuOutage
	ranks []*musterv1.ProcView // as they were after the GPU had gone out, and before From
}

// takeGPUOut takes out a GPU of one rank of a job: by a fault, the driver's advice or an operator.
// That rank may pull its image, wait for the pulls of others, or run.
func (u *batchUser) takeGPUOut(j batchJob, xid uint32) {
	victim := u.someRank(max(j.pull*3/4, 2*time.Second))
	devices := u.devicesOf(victim)
	if len(devices) == 0 {
		return
	}
	world := victim.Proc.World
	out := gpuOutage{host: victim.Machine, device: drawOne(u.dice, devices...)}
	news := &musterv1.GPUNews{Device: out.device, Kind: musterv1.GPUNews_KIND_XID, Xid: xid}
	if u.percent(25) {
		news.Kind, news.Xid = musterv1.GPUNews_KIND_ADVISES_RESET, 0
	}
	if u.percent(20) {
		insist(u.cfg, world, u.admin.ScheduleHost, &musterv1.ScheduleHostRequest{
			Host: out.host, Gpus: []string{out.device}, State: musterv1.Scheduling_STATE_CORDONED,
		})
	} else {
		u.cfg.Record.Notef(world, "%s reports {%v}", out.host, news)
		u.machines.ReportGPU(out.host, news)
		out.closesHost = news.Xid == closingXid
	}
	ranks := u.ranks()
	out.From = time.Now()
	u.lostGPUs = append(u.lostGPUs, lostGPU{out, ranks})
	if awaitsImage(victim) {
		u.cfg.Record.Reach(GPUOutDuringPull, world)
	}
}

// devicesOf returns the GPUs of a rank, which may be nil.
func (u *batchUser) devicesOf(p *musterv1.ProcView) []string {
	for _, host := range insist(u.cfg, "", u.admin.Hosts, &musterv1.HostsRequest{}).GetHosts() {
		for _, place := range host.Places {
			if host.Name == p.GetMachine() && place.World == p.GetProc().GetWorld() {
				return place.Devices
			}
		}
	}
	return nil
}

// checkLostGPUs checks that no run has started on a GPU that was out before its release.
func (u *batchUser) checkLostGPUs() {
	record := u.cfg.Record
	for _, run := range record.Runs() {
		for _, lost := range u.lostGPUs {
			if lost.forbids(run) {
				record.Failf(GPUOut, run.From, []string{run.World, run.Host},
					"%v starts on GPUs %v, but GPU %s was out at %s, before its release",
					run, run.Devices, lost.device, record.Since(lost.From))
			}
		}
	}
}

func (l lostGPU) forbids(run Run) bool {
	if run.Host != l.host || len(run.Devices) == 0 || !run.From.After(l.From) {
		return false
	}
	wasReleased := slices.ContainsFunc(l.ranks, func(p *musterv1.ProcView) bool {
		isRun := p.Proc.World == run.World && p.Proc.Rank == run.Rank && p.Proc.Incarnation == run.Incarnation
		return isRun && isReleased(p)
	})
	return !wasReleased && (l.closesHost || slices.Contains(run.Devices, l.device))
}

// drainDuringPull drains a host of a job before any pull can have ended, and opens it again. The
// job has not started, so it must go on even if it may not run twice.
func (u *batchUser) drainDuringPull(j batchJob) {
	victim := u.someRank(j.pull / 3)
	if victim == nil || !awaitsImage(victim) {
		return
	}
	drain := &musterv1.ScheduleHostRequest{Host: victim.Machine, State: musterv1.Scheduling_STATE_DRAINING, StopAll: true}
	insist(u.cfg, j.name, u.admin.ScheduleHost, drain)
	u.cfg.Record.Reach(DrainedDuringPull, j.name)
	time.Sleep(time.Second)
	insist(u.cfg, j.name, u.admin.ScheduleHost, &musterv1.ScheduleHostRequest{Host: victim.Machine})
}

// submitAcrossRotation makes j a batch job on all hosts, and submits it while one agent is away.
// That agent gets its order after a rotation of the secret. The hosts must compare the nodes' keys.
func (u *batchUser) submitAcrossRotation(j batchJob) {
	j.spec.Exec.Steps = true
	j.spec.Shape.Dims[0] = uint32(len(u.cfg.Hosts))
	j.spec.Resources.Gpus = new(uint32(0)) // a host may have none left
	away := drawOne(u.dice, u.cfg.Hosts...).Name
	u.cfg.Record.Notef(j.name, "the agent of %s is away until after a rotation", away)
	restart := u.machines.KillAgent(away)
	defer restart()
	u.submit(j)
	time.Sleep(time.Second)
	someHaveOrders := slices.ContainsFunc(u.ranks(), func(p *musterv1.ProcView) bool {
		return p.Assignment.GetState() >= musterv1.Assignment_STATE_ACCEPTED
	})
	_, err := attempt(u.cfg, j.name, u.admin.Rotate, &musterv1.RotateRequest{}) // it needs all servers
	if err == nil && someHaveOrders {
		u.cfg.Record.Reach(RotatedAmidNodes, j.name)
	}
}
