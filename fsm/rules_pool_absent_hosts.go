package fsm

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// This file decides how long the state remembers a host that has left or is lost.
//
// Most such hosts are being rebooted or repaired. Their labels and sizes tell sbatch and the
// scheduler that a job can wait for them, and their cordons must hold when they return. The first
// row that applies decides:
//
//	the host                                     is forgotten
//	still has places                             not before it has lost them
//	is reserved, and has left without trouble    at once
//	is of the pool, and it or a GPU is cordoned  only when an operator removes it
//	has a GPU that is out or missing             after the retention, but at least a week
//	any other                                    after the retention
//
// For example, with a retention of a day, a host is cordoned and switched off on Monday. It is
// still cordoned on Friday. If an operator opens it then, and it stays off, it is forgotten on
// Saturday.
//
// A host that has left without trouble must not keep others out. So another identity may take its
// name, if its rights cover the host's team. And the host is forgotten at once while the pool has
// more than maxHostsToRemember hosts.
//
// Scripts: hosts_remembered.txt and hosts_remembered_names.txt; for rules 7, hosts_forgotten.txt.

// maxHostsToRemember leaves most of the table, and of each team's share, to living hosts. Machines
// of a cloud may each come with a new name, and never return.
const maxHostsToRemember = maxHosts / 4

// hasLeft reports whether the agent of h was stopped, and has told the cluster so.
func (s *State) hasLeft(h *host) bool {
	return s.hostRecord(h).health == musterv1.Health_HEALTH_STOPPED
}

// remembers reports whether h stays known after it has left, even without trouble.
func (s *State) remembers(h *host) bool {
	return s.follows(hostsAreRemembered) && !h.isReserved() && len(s.pool.hosts) <= maxHostsToRemember
}

// hasTroubleToRemember reports whether h is closed, or has a GPU that is missing or out, or was out
// lately.
func (s *State) hasTroubleToRemember(h *host) bool {
	return h.isClosedOnPurpose() || s.hasGPUTrouble(h) || h.lacksGPUs()
}

// isClosedOnPurpose reports whether an operator or a rule has cordoned or drained h.
func (h *host) isClosedOnPurpose() bool {
	return h.rec.Scheduling.GetState() != musterv1.Scheduling_STATE_UNSPECIFIED
}

// yieldsItsName reports whether a caller may have the name and the key of h, whoever owns h.
func (s *State) yieldsItsName(h *host, r Rights) bool {
	return s.follows(hostsAreRemembered) && s.hasLeft(h) && !s.hasTroubleToRemember(h) && r.covers(h.rec.Team)
}

// forgetHostsOfOthers removes the hosts of other identities that yield their name or key to a join.
// The new owner may have another machine, which must not inherit what is known of the GPUs.
func (s *State) forgetHostsOfOthers(j *musterv1.JoinRequest) {
	forget := func(h *host) {
		if h != nil && s.yieldsItsName(h, s.entry.rights) && !s.entry.rights.ownsHost(h) {
			s.removeHost(h, "was replaced by an agent with another identity")
		}
	}
	forget(s.pool.byName[j.Machine])
	forget(s.pool.byKey[j.Key])
}

// armForgetHost arms the timer after which h is forgotten. It does nothing while h is alive or has
// places.
func (s *State) armForgetHost(h *host) {
	rec := s.recs.at(h.slot)
	t := Timer{Kind: TimerMember, Slot: h.slot, ID: rec.incarnation}
	if at, ok := s.Deadline(t); ok && !rec.isAlive() {
		t.AtNs = at
		s.reportTimer(t)
	}
}

// forgetAt returns when a host that is not alive is forgotten. ok is false if it must stay. The
// retention begins at its last report, or when the host was closed or opened if that is later.
func (s *State) forgetAt(h *host) (atNs int64, ok bool) {
	isKept := s.follows(hostsAreRemembered) && !h.isReserved()
	hasCordon := func(g *musterv1.GPUState) bool { return g.Cordon != nil }
	if isKept && (h.isClosedOnPurpose() || slices.ContainsFunc(h.rec.Gpus, hasCordon)) {
		return 0, false
	}
	since := s.lastReport.at(h.slot)
	wasOpened := isKept && h.rec.Scheduling != nil
	if h.isClosedOnPurpose() || wasOpened {
		since = max(since, h.rec.Scheduling.SinceNs)
	}
	retention := s.core.Settings.GetRetentionNs()
	if slices.ContainsFunc(h.rec.Gpus, hasFaultOrCordon) || h.lacksGPUs() { // the repair of a GPU takes days
		retention = max(retention, repeatedGPUFaultNs)
	}
	return since + retention, len(h.places) == 0
}

// checkHostRemoval returns a refusal unless all hosts of a request may be removed. A lost host with
// places may still run their ranks, and its removal would let their successors start.
func (s *State) checkHostRemoval(hosts []*host, q *musterv1.ScheduleHostRequest) *musterv1.Outcome {
	if q.State != musterv1.Scheduling_STATE_UNSPECIFIED || q.ByNs != 0 || len(q.Gpus) > 0 {
		return refuseField(musterv1.Reason_REASON_INVALID, "remove",
			"cannot be combined with a state, a deadline or GPUs; send those in a request of their own")
	}
	for _, h := range hosts {
		if s.hostRecord(h).isAlive() {
			return refuse(musterv1.Reason_REASON_CONTRADICTS,
				"cannot remove host %s: its agent is running; drain the host, and stop the agent first", h.name)
		}
		if len(h.places) > 0 {
			return refuse(musterv1.Reason_REASON_CONTRADICTS,
				"cannot remove host %s: jobs still wait for it to return; wait until they have moved, or cancel them", h.name)
		}
	}
	return nil
}

// removeHostsOnRequest applies a valid removal, and returns the answer for each host.
func (s *State) removeHostsOnRequest(hosts []*host) (answers []*musterv1.ScheduleHostResponse) {
	for _, h := range hosts {
		s.removeHost(h, "was removed")
	}
	s.settle()
	for range hosts {
		answers = append(answers, &musterv1.ScheduleHostResponse{Number: s.core.Number})
	}
	return answers
}
