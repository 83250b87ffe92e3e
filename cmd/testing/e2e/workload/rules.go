package workload

import (
	"context"
	"slices"
	"sync"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A cluster may start with any version of the rules, and move to a later one during a run. Users
// ask for a feature once they know that the cluster has it. Released rules keep their bugs, so a
// check tolerates the effect of a bug until the cluster is known to follow the gate that fixes it.

// The first version of the rules that has each feature.
const (
	schedulerRules = 2 // resources, preemption, time limits, elastic worlds and jobs
	uploadRules    = 2
	standbyRules   = 2

	plannedDrainRules   = 3
	requeueAtLimitRules = 3

	batchRules       = 4
	collectivesRules = 4
	hostChoiceRules  = 4 // whole, named and avoided hosts
	imageRules       = 4
	noTorchrunRules  = 4
	requeueRules     = 4 // requeues on request, and the other fields of drawOrder
)

// The gates that change what a check may demand. fsm/rules_log_versions.go has the same names, and
// says what the rules did before each.
const (
	leaderSchedules         = 2
	restartAwaitsOrders     = 2
	stopHastensOnlyItsWorld = 2
	unwellHostsAreSetAside  = 2

	jobsAwaitOrders       = 3
	jobsRestartLikeWorlds = 3
	undoneStopsAreFree    = 3

	closedHostsKeepStartingRanks = 5

	goneMastersKeepAddress = 6

	replacedMastersKeepPort = 7
)

// rulesHistory is what the users know of the cluster's version, which never goes back. The zero
// value knows nothing. Safe for concurrent use.
type rulesHistory struct {
	mu sync.Mutex
	// since[v-1] is when the cluster was first known to follow version v or a later one.
	since []time.Time
}

// watchRules reads the version until it is the newest one, or ctx ends.
func (o *owners) watchRules(ctx context.Context) {
	for goesOn := true; goesOn && o.rules.known() < fsm.MachineVersion; goesOn = waited(ctx, 500*time.Millisecond) {
		call, cancel := context.WithTimeout(ctx, ownerPatience)
		status, _ := o.users[0].admin.Cluster().Status(call, &musterv1.StatusRequest{}) // a failure tells nothing new
		cancel()
		o.rules.learn(status.GetState().GetMachineVersion(), time.Now())
	}
}

func (r *rulesHistory) learn(version uint32, at time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(r.since) < int(version) {
		r.since = append(r.since, at)
	}
}

// known returns the version that the cluster has certainly reached; 0 before its first answer.
func (r *rulesHistory) known() uint32 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return uint32(len(r.since))
}

// before returns the part of a span in which the cluster may not have followed a gate yet.
func (r *rulesHistory) before(gate uint32, span Span) (_ Span, exists bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.since) < int(gate) {
		return span, true
	}
	fixed := r.since[gate-1]
	if span.To.IsZero() || fixed.Before(span.To) {
		span.To = fixed
	}
	return span, span.From.Before(fixed)
}

// mayLack reports whether the cluster may not have followed a gate at some time.
func (r *rulesHistory) mayLack(gate uint32, at time.Time) bool {
	_, exists := r.before(gate, Span{at, at})
	return exists
}

// The bugs of released rules.

// chargedForUndoneStop reports whether a restore may have undone the stop of a run by some time,
// under rules that take the end of that run for a failure of its program.
func (h *poolHistory) chargedForUndoneStop(run Run, by time.Time) bool {
	if run.Signaled.IsZero() || !run.Signaled.Before(by) {
		return false
	}
	span, exists := h.rules.before(undoneStopsAreFree, Span{run.Signaled, by})
	return exists && h.record.restoredDuring(span)
}

// chargesForUndoneStarts counts the same for runs that were stopped during their start. They had no
// program, so only the causes of their world show them.
func (h *poolHistory) chargesForUndoneStarts(w *musterv1.WorldView, by time.Time) (n uint32) {
	life, exists := h.rules.before(undoneStopsAreFree, Span{h.jobs[w.World].created, by})
	if !exists || !h.record.restoredDuring(life) {
		return 0
	}
	for _, cause := range append(slices.Clip(w.EarlierCauses), w.FirstCause) {
		isCharged := cause.GetFault() == musterv1.Cause_FAULT_UNSPECIFIED
		if isCharged && cause.GetExit().GetFailure() == "stopped before it was started" {
			n++
		}
	}
	return n
}

// blamedForItsHost reports whether a world may have met a full disk by some time, under rules that
// take a start that has failed for a failure of the program.
func (h *poolHistory) blamedForItsHost(w *musterv1.WorldView, by time.Time) bool {
	life, exists := h.rules.before(unwellHostsAreSetAside, Span{h.jobs[w.World].created, by})
	return exists && slices.ContainsFunc(h.record.Outages(), func(o Outage) bool {
		return o.Fault == DiskFull && slices.Contains(h.placed[w.Generation], o.Machine) && o.Overlaps(widened(life, h.lease, 0))
	})
}

// sharesGraceOfDrain reports whether a host of a run's world may have been drained in a span, under
// rules by which a stop of another world of that drain shortens the grace of all.
func (h *poolHistory) sharesGraceOfDrain(run Run, span Span) bool {
	span, exists := h.rules.before(stopHastensOnlyItsWorld, span)
	return exists && h.rules.mayLack(stopHastensOnlyItsWorld, run.From) && len(h.drains(h.placed[run.Generation], span)) > 0
}

// wasNotAwaited reports whether older rules may have started the successor of a late run on another
// host, while the order for the late run was still valid. An order is valid for at most a lease.
func (h *poolHistory) wasNotAwaited(late, successor Run) bool {
	if late.Host == successor.Host || late.From.Sub(successor.From) > h.lease {
		return false
	}
	if h.rules.mayLack(restartAwaitsOrders, h.jobs[late.World].created) {
		return true
	}
	life := h.lifeUntil(late.World, successor.From)
	isPartial := h.jobs[late.World].restartsRanksAlone() || len(h.asked(late.World, life, toRestart)) > 0
	wasClosed := len(h.asked(late.Host, life, toCordon, toDrain)) > 0 || h.disturbed(life, late.Host)
	return h.rules.mayLack(closedHostsKeepStartingRanks, late.From.Add(-h.lease)) && isPartial && wasClosed
}

// awaitsEndedMaster reports whether older rules have left a world without the port at which its
// ranks meet, after the ranks of its first place had ended. No host will report another port, and
// an upgrade does not bring the lost one back.
func (h *poolHistory) awaitsEndedMaster(s sighting, w *musterv1.WorldView, runs []Run) bool {
	gate := uint32(replacedMastersKeepPort)
	if w.MasterAddress == "" {
		gate = goneMastersKeepAddress
	}
	mayYetStart := func(p *musterv1.ProcView) bool {
		hasEnded := p.Health != musterv1.Health_HEALTH_UNSPECIFIED && p.Health != musterv1.Health_HEALTH_ALIVE
		return p.Proc.Rank < w.Spec.ProcsPerHost && !hasEnded
	}
	master := lastRun(runs, w.Generation, 0, s.To)
	hasEndedBeforeFix := master.End != "" && h.rules.mayLack(gate, master.To)
	return w.MasterPort == 0 && hasEndedBeforeFix && !slices.ContainsFunc(w.Procs, mayYetStart)
}

// mayStartLate reports whether a run may belong to a world that older rules have ended, and
// replaced by one of some generations, while a host could still start it.
func (s *set) mayStartLate(run Run, generations []uint64) bool {
	return s.rules < jobsAwaitOrders && slices.Max(generations) > run.Generation
}

// sharesRestarts reports whether a job may have used up the restarts of a role on any of its
// losses, as one from older rules does.
func (s *set) sharesRestarts(role *musterv1.RoleSpec) bool {
	return s.rules < jobsRestartLikeWorlds && role.JobRestarts > 0 && s.last.Restarts >= role.JobRestarts
}
