package simulation

// batchMutants harm a job while it waits for its image or for a node.
var batchMutants = []mutant{
	{"a rank keeps a GPU that goes out during its pull", "gpu-out", "fsm/rules_world_waits.go", []string{
		" && !h.withholds(p))", ")",
	}},
	{"a rotation changes the key of an attempt", "one-key", "system/access.go", []string{
		"if len(seed) == 0 {", "if true {",
	}},
}

func init() {
	for _, m := range batchMutants {
		neededFaults[m.name] = string(batchPlan)
	}
}
