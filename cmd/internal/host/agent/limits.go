package agent

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"

	"muster/cmd/internal/host/hardware"
	"muster/cmd/internal/sys/cgroup"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// featureLimits is declared by an agent that gives each run a control group. Unlike the other
// features, it depends on the machine.
const featureLimits = "limits"

// Confinement determines whether runs get control groups. The zero value gives them none.
type Confinement struct {
	// Enabled lets the agent use control groups where it may. Otherwise Why is shown to users.
	Enabled bool
	Why     string
	// Delegated means that the agent may reorganise its control group without systemd's consent.
	// Processes is the default limit on the processes of a run.
	Delegated bool
	Processes uint32
	// FenceGPUs lets each world open only its own GPUs, where that is possible. With RequiresFence,
	// the agent starts no rank that it cannot fence.
	FenceGPUs, RequiresFence bool
	// PinCPUs gives each rank with a whole number of CPUs its own ones.
	PinCPUs bool
}

// openGroups prepares the control groups of runs, or notes why there are none. It precedes the
// first keeper, since the agent may move to another group.
func (a *Agent) openGroups() {
	c := a.cfg.Confinement
	a.noLimits = cmp.Or(c.Why, "its agent uses no control groups")
	if c.Enabled {
		var err error
		a.groups, err = cgroup.Open(a.groupsConfig())
		if err != nil {
			a.noLimits = err.Error()
			a.log.Info("memory and CPUs are only counted, and ranks have no limits", "reason", err)
		}
	}
	if a.groups != nil {
		a.noLimits = ""
		a.openCores()
		if err := a.resumeGroups(); err != nil {
			a.log.Warn("the ranks of the earlier agent may have lost their limits", "error", err)
		}
	}
	a.usage.Store(&musterv1.HostUsage{NoLimits: a.noLimits})
}

func (a *Agent) groupsConfig() cgroup.Config {
	c := a.cfg.Confinement
	// The path counts too, since a copy of the state directory belongs to another agent.
	id := sha256.Sum256([]byte(a.cfg.State.Path() + "\x00" + a.cfg.State.Key()))
	cfg := cgroup.Config{
		ID: hex.EncodeToString(id[:6]), Delegated: c.Delegated, Processes: c.Processes, Devices: a.wantsFence(), Pins: c.PinCPUs,
	}
	if a.cfg.isInPool() {
		slots := a.cfg.Offer.GetSlots()
		// Each slot gets a reserve of process ids. The allowance adds ranks without GPUs.
		cfg.Slots = slots + min(a.cfg.Allowance, slots) // capped, or each reserve would be too small
		cfg.Runs = func() int { return len(a.all()) }
	}
	return cfg
}

// resumeGroups takes over the control groups of the earlier agent's runs.
func (a *Agent) resumeGroups() (err error) {
	runs := map[uint64]cgroup.Limits{}
	for _, order := range a.orders {
		runs[order.GetId()] = limitsOf(order.GetSpawn())
		if program, ok := a.adopted[order.GetId()]; ok {
			err = errors.Join(err, a.groups.ResumeStandby(program.Group(), runs[order.GetId()])) // acts only on runs that were once parked
			if group := program.Group(); group != nil {
				resumed := *group // others read the original
				a.groups.Pin(&resumed, group.CPUs)
			}
		}
	}
	return errors.Join(err, a.groups.Resume(runs))
}

func (a *Agent) closeGroups() {
	if a.groups != nil {
		a.groups.Close()
	}
}

func limitsOf(order *musterv1.SpawnOrder) cgroup.Limits {
	r := kindOf(order).room(order)
	return cgroup.Limits{
		MilliCPUs:   r.GetMilliCpus(),
		MemoryBytes: r.GetMemoryBytes(),
		Processes:   r.GetMaxProcesses(),

		HasDefaultMemory: order.GetResources().GetHasDefaultMemory(),
	}
}

// createGroup gives a run its control group and its GPU fence, unless a parked process brings both.
// In the end the keeper removes the group, or leaves it for the next run.
func (s *rankStart) createGroup() (err error) {
	if s.parked != nil {
		return nil
	}
	a := s.agent
	if a.groups != nil {
		s.spec.Group, err = a.groups.Create(s.rank.Number, limitsOf(s.order))
		if err != nil {
			return unwellError{err}
		}
		a.groups.Pin(s.spec.Group, s.cpus)
	}
	if err := a.fence.enclose(s.spec.Group, s.rank.Number, s.order); err != nil {
		return unwellError{err}
	}
	s.spec.Env = a.fence.presentNumbers(s.spec, s.order) // the fence decides how GPUs are numbered
	return nil
}

// warnOfTooFewProcessors logs a warning if a reserved host gets more ranks than it has processors.
// The number of ranks was unknown when the agent started.
func (a *Agent) warnOfTooFewProcessors(rank *client.Rank) {
	launcherHasChecked := a.cfg.Hosts != 0
	if a.cfg.isInPool() || launcherHasChecked || rank.Order.GetLocalRank() != 0 {
		return
	}
	if err := hardware.CheckProcessors(rank.Order.GetLocalWorldSize()); err != nil {
		a.logOf(rank).Warn("there are more ranks than allowed CPUs", "reason", err)
	}
}
