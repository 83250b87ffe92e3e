package batch

import (
	"cmp"
	"context"
	"slices"

	"muster/cmd/internal/cli/submit"
	"muster/cmd/internal/slurm"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// This file describes the pool to slurm.Size.Place. Whether a host suits the job is decided by
// fsm.Demand, as in the scheduler, so that no job is sized for a host that it would not get.
// Whether it takes the job before a planned drain is decided by fsm.PoolHost.Takes.

// featureSteps is declared by the agents that can run a batch script.
const featureSteps = "steps"

// place chooses the number of nodes, and the labels of their hosts. spec has the image and the
// #MUSTER lines. It learns who the caller is, so it also sets the account, the defaults and mail.
func (s *submission) place(ctx context.Context, cluster *client.Cluster, spec *musterv1.WorldSpec) (slurm.Placement, error) {
	hosts, err := cluster.Hosts(ctx, &musterv1.HostsRequest{PageSize: fsm.MaxPage})
	if err != nil {
		return slurm.Placement{}, err
	}
	caller, err := cluster.WhoAmI(ctx, &musterv1.WhoAmIRequest{})
	if err != nil {
		return slurm.Placement{}, err
	}
	s.batch.Account = cmp.Or(s.given.Value("account"), caller.GetGrant().GetTeam(), unixName())
	if err := s.applyDefaults(ctx, cluster, caller.GetGrant().GetTeam()); err != nil {
		return slurm.Placement{}, err
	}
	s.applyMail(spec, caller)
	status, err := cluster.Status(ctx, &musterv1.StatusRequest{Local: true})
	if err != nil {
		return slurm.Placement{}, err
	}
	if labelValue(spec.On, slurm.PartitionLabel) == "" { // '#MUSTER --on' may name a partition too
		s.size.ApplyDefaultPartition(status.GetState().GetSettings().GetDefaultPartition())
	}
	var limits *musterv1.TeamLimits
	if spec.TimeLimitNs == 0 && slices.ContainsFunc(hosts.Hosts, hasBackfill) {
		if limits, err = submit.TeamLimits(ctx, cluster, caller.GetGrant().GetTeam()); err != nil {
			return slurm.Placement{}, err
		}
	}
	lengthNs := lengthOfNew(spec, limits, status.GetState().GetSettings())
	demand := demandOfBatch(spec, caller.GetGrant())
	// It is unknown when a dependent job starts, or the last task of an array.
	mayStartLate := s.given.Has("dependency") || s.given.Has("array")
	var pool []slurm.Host
	runsSteps := false
	for _, h := range hosts.Hosts {
		if isReserved := len(h.GetSpec().GetWorlds()) > 0; !isReserved {
			host := hostOfPool(h, &demand, lengthNs)
			if host.WillClose && mayStartLate {
				host.Free = slurm.Share{}
			}
			pool = append(pool, host)
			runsSteps = runsSteps || slices.Contains(h.GetSpec().GetFeatures(), featureSteps)
		}
	}
	if !runsSteps {
		s.notef("no host of the pool runs batch scripts, so the job waits for one: start an agent")
	}
	placement, err := s.size.Place(pool)
	s.notes = append(s.notes, placement.Notes...)
	s.siteNotes = append(s.siteNotes, placement.SiteNotes...)
	return placement, err
}

// lengthOfNew returns how long a new job of a team would keep its hosts.
func lengthOfNew(spec *musterv1.WorldSpec, limits *musterv1.TeamLimits, settings *musterv1.Settings) int64 {
	limitNs := cmp.Or(spec.TimeLimitNs, limits.GetDefaultTimeNs(), limits.GetMaxTimeNs())
	graceNs := cmp.Or(spec.Timeouts.GetProcTimeoutNs(), settings.GetTimeouts().GetProcTimeoutNs())
	rec := &musterv1.WorldRecord{Spec: spec, Timeouts: &musterv1.Timeouts{ProcTimeoutNs: graceNs}}
	return fsm.LengthOf(rec, limitNs, settings)
}

// demandOfBatch returns what a batch job asks of each host, apart from its size.
func demandOfBatch(spec *musterv1.WorldSpec, owner *musterv1.Grant) fsm.Demand {
	demand := fsm.DemandOf(&musterv1.WorldRecord{
		Spec:         spec,
		Team:         owner.GetTeam(),
		UnixUser:     owner.GetUnixUser(),
		Unprivileged: owner.GetRole() == musterv1.Grant_ROLE_USER,
	})
	demand.Needs = append(slices.Clip(demand.Needs), featureSteps)
	return demand
}

// hostOfPool describes a host for a job that would start now, and keep the host for some length.
func hostOfPool(view *musterv1.HostView, demand *fsm.Demand, lengthNs int64) slurm.Host {
	spec := view.GetSpec()
	domain, suits := demand.Suits(&musterv1.HostRecord{Team: view.Team, Spec: spec}, view.Labels)
	opening := fsm.PoolHost{Open: !hasBackfill(view), BackfillEndNs: view.DrainInNs} // the present is 0
	isOpen := takesJobs(view) && opening.Takes(0, lengthNs)
	h := slurm.Host{
		Name:       view.Name,
		Labels:     map[string]string{},
		IsClosed:   !isOpen || view.Health != musterv1.Health_HEALTH_ALIVE,
		WillClose:  hasBackfill(view),
		IsUnsuited: !suits,
		Domain:     domain,
		Room: slurm.Share{
			CPUs:   int(spec.GetMilliCpus() / milliPerCPU),
			GPUs:   max(len(spec.GetDevices()), int(view.ExpectedGpus)),
			Memory: int(spec.GetMemoryBytes() / megabyte),
		},
	}
	for _, label := range view.Labels {
		h.Labels[label.Key] = label.Value
	}
	h.GPUsOut = h.Room.GPUs - len(spec.GetDevices()) // those that have not returned yet
	freeGPUs := 0
	for _, device := range spec.GetDevices() {
		switch {
		case isDeviceWithheld(view, device):
			h.GPUsOut++
		case !slices.Contains(view.UsedDevices, device):
			freeGPUs++
		}
	}
	if !h.IsClosed {
		h.Free = slurm.Share{
			CPUs:   h.Room.CPUs - int((view.UsedMilliCpus+milliPerCPU-1)/milliPerCPU),
			GPUs:   freeGPUs,
			Memory: h.Room.Memory - int(view.UsedMemoryBytes/megabyte),
		}
	}
	return h
}

// takesJobs reports whether a host gets new jobs while it lives, or at least short ones.
func takesJobs(h *musterv1.HostView) bool {
	isUncordoned := h.Scheduling.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED || hasBackfill(h)
	return isUncordoned && h.Unwell == ""
}

func hasBackfill(h *musterv1.HostView) bool { return h.Scheduling.GetBackfill() }

// isDeviceWithheld reports whether a GPU is out, or is held by a process that cannot be killed.
func isDeviceWithheld(view *musterv1.HostView, device string) bool {
	takesOut := func(g *musterv1.GPUState) bool {
		return g.ClosesHost || (g.WhyOut != "" && g.GetGpu().GetDevice() == device)
	}
	holds := func(s *musterv1.Survivor) bool { return slices.Contains(s.Devices, device) }
	return slices.ContainsFunc(view.Gpus, takesOut) || slices.ContainsFunc(view.Survivors, holds)
}
