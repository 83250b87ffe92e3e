package simulation

// greedyMutants let a greedy user keep hosts.
var greedyMutants = []mutant{
	{"a time limit cuts no grace", "holding", "fsm/world_stop_cut.go", []string{
		"GetTimeLimitNs(); limit != 0", "GetTimeLimitNs(); limit != 0 && false",
	}},
	{"a drain cuts no grace", "holding", "fsm/world_stop_cut.go", []string{
		"h.isDraining()", "h.isDraining() && false",
	}},
	{"a preemption cuts no grace", "quota", "fsm/world_stop_cut.go", []string{
		"w.rec.Spec.GetPreemptible()", "w.rec.Spec.GetPreemptible() && false",
	}},
	{"an idle world keeps its hosts", "holding", "fsm/world_time.go", []string{
		"isBounded && placed && !runs", "isBounded && placed && !runs && false",
	}},
	{"a program that never joins uses no time", "holding", "fsm/world_time.go", []string{
		"!s.runsNothing(w)", "!s.runsNothing(w) && false",
	}},
	{"a replaced run keeps its whole grace", "holding,quota", "transport/client/host_strays.go", []string{
		"most > 0", "most > 0 && false",
	}},
}

func init() {
	for _, m := range greedyMutants {
		neededFaults[m.name] = onlyGreedy
	}
}
