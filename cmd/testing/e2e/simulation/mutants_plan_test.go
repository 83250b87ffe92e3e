package simulation

const planTest = "system/scheduler.TestPlan_"

// planMutants break the promises of the scheduler.
var planMutants = []mutant{
	{"a borrower goes before a world within its quota", planTest + "GivesATeamItsQuota", "system/scheduler/order.go", []string{
		"case standing == hasNoQuota:", "case true:",
	}},
	{"no world is promoted", planTest + "PromotesAHeavyUser", "system/scheduler/order.go", []string{
		"if p.isPromoted(w) {", "if false {",
	}},
	{"reserved room is not lent", planTest + "LendsReservedRoomAndGetsItBack", "system/scheduler/reserve.go", []string{
		"if p.pool.allowsLoans {", "if false {",
	}},
	{"a loan is recalled too late", planTest + "LendsReservedRoomAndGetsItBack", "system/scheduler/loan.go", []string{
		"r.atNs-p.yieldNs(v)-recallLeadNs", "r.atNs",
	}},
	{"an estimate delays a promoted world", planTest + "BackfillsByAnEstimateUntilPromotion", "system/scheduler/estimate.go", []string{
		"if p.isPromoted(w) {", "if false {",
	}},
	{"a world preempts just before a time limit", planTest + "NeedsEachVictim", "system/scheduler/prospect.go", []string{
		"v.endNs > byNs", "true",
	}},
	{"victims are spared for one layout only", planTest + "NeedsEachVictim", "system/scheduler/preempt.go", []string{
		"if all < 2 {", "if all >= 0 {",
	}},
}
