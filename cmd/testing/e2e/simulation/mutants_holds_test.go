package simulation

// holdMutants let a job ask for hosts when it must not.
var holdMutants = []mutant{
	{"the worlds of a held job are not held", "held", "fsm/rules_job_start.go", []string{
		"rec.Deferral = jobRec.Deferral", "if jobRec.Deferral.GetHold() == nil {\nrec.Deferral = jobRec.Deferral\n}",
	}},
	{"a begin time comes early", "begin-time", "fsm/rules_pool_deferral_request.go", []string{
		"unixMs = s.futureOrNone(unixMs)", "unixMs = s.futureOrNone(unixMs - 3000)",
	}},
	{"a released job keeps its turn", "turn", "fsm/rules_pool_deferral.go", []string{
		"rec.Turn = s.core.Generation", "",
	}},
	{"the scheduler keeps room for a held job", "bystander", "fsm/view_pool.go", []string{
		"if MayAskForHosts(w.rec) {\n\t\tasked", "if true {\n\t\tasked",
	}},
	{"a lowered limit spares the tasks that have worlds", "array-limit", "fsm/rules_job_throttle.go", []string{
		"if surplus <= 0 ||", "if true ||",
	}},
}

func init() {
	for _, m := range holdMutants {
		neededFaults[m.name] = string(holdPlan)
	}
}
