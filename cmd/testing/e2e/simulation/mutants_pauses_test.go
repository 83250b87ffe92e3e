package simulation

const (
	leaseFile        = "cmd/internal/child/keeper/shared_lease.go"
	outageFile       = "cmd/internal/host/agent/pause_outage.go"
	pauseRules       = "fsm/rules_member_pause.go"
	predecessorRules = "fsm/rules_member_predecessors.go"
)

// skipsWaitAfter returns the edits by which a world has no predecessors after some cause.
func skipsWaitAfter(condition string) []string {
	return []string{
		"list := w.rec.Predecessors\n",
		"if slices.ContainsFunc(append([]*musterv1.Cause{w.rec.FirstCause}, w.rec.EarlierCauses...), " +
			"func(c *musterv1.Cause) bool { return " + condition + " }) {\nreturn\n}\nlist := w.rec.Predecessors\n",
	}
}

// pauseMutants give a rank two writers, or let a cut or an outage cost more than it must.
var pauseMutants = []mutant{
	{"a successor starts without a margin", "one-writer", pauseRules, []string{
		"return signalMarginNs + spanNs/driftShare", "return 0",
	}},
	{"a keeper does not pause", "one-writer", leaseFile, []string{
		"MayRun: now < deadline, NextCheck: min(deadline, now+overtimeCheck)", "MayRun: true, NextCheck: now + overtimeCheck",
	}},
	{"a requeue does not wait for a silent host", "one-writer", predecessorRules,
		skipsWaitAfter("c.GetFault() == musterv1.Cause_FAULT_REQUEST")},
	{"the failure of a peer does not wait for a silent host", "one-writer", predecessorRules,
		skipsWaitAfter("c.GetExit() != nil")},
	{"evidence of an outage ends a pause", "one-writer", outageFile, []string{
		"l.page.Postpone(a.machine.Uptime(), last.began+facts.Length)",
		"l.page.Grant(last.began+facts.Length, 0)\na.resumeRuns(a.machine.Uptime())",
		" && !one.isPaused()", "",
	}},
	{"a new leader replaces at once", "one-writer", predecessorRules, []string{
		"max(p.PausedByNs, s.core.GraceBeganNs+p.LeaseNs+pauseMargin(p.LeaseNs))", "p.PausedByNs",
	}},
	{"a name is taken over without a wait", "one-writer", "fsm/rules_pool_hosts.go", []string{
		"s.giveUpRunsOn(h)", "",
	}},
	{"a job waits only 30 s for its host", "short-cut", pauseRules, []string{
		"patientWaitNs = 300 * second", "patientWaitNs = 30 * second",
	}},
	{"the default of --keep ends a job that waits", "short-cut", "cmd/internal/host/agent/start.go", []string{
		"if s.agent.cfg.KeepFollowsJob &&", "if false &&",
	}},
	{"an outage postpones no pause", "needless-pause", outageFile, []string{
		"return both > voters/2", "return both > voters",
	}},
	{"the last leader extends no lease", "needless-pause", "cmd/internal/node/node.go", []string{
		"isExtended := n.extendLeasesIfNeeded(ctx)", "isExtended := false",
	}},
	{"the last leader hands over after its extension", "needless-pause", "cmd/internal/node/node.go", []string{
		" && !isExtended {", " && (isExtended || !isExtended) {",
	}},
	{"a stop forgets a run that ends for a restart in place", "one-writer", "fsm/rules_world_stop.go", []string{
		"s.giveUpReplacedRun(w, member)", "",
	}},
}

func init() {
	for _, m := range pauseMutants {
		neededFaults[m.name] = string(cutPlan)
	}
	neededFaults["a requeue does not wait for a silent host"] = cutAndRequeue
	neededFaults["the failure of a peer does not wait for a silent host"] = cutAndFailure
	neededFaults["evidence of an outage ends a pause"] = returnInOutage
	neededFaults["a new leader replaces at once"] = cutAtElection
	neededFaults["a job waits only 30 s for its host"] = longCut
	neededFaults["the default of --keep ends a job that waits"] = longCut
	neededFaults["an outage postpones no pause"] = majorityRefuses
	neededFaults["the last leader extends no lease"] = lastLeaderOff
	neededFaults["the last leader hands over after its extension"] = lastLeaderOff
}
