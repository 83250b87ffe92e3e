package simulation

var gpuMutants = []mutant{
	{"a place gets a GPU that is out", "gpu-out", "fsm/store_hosts.go", []string{
		"h.isDeviceOut(device)", "false",
	}},
	{"a restore returns a broken GPU", "gpu-out", "fsm/rules_log_restore.go", []string{
		"s.keepGPUVerdicts(seen.pool.byName)", "",
	}},
	{"a late fault of a GPU returns no restart", "gpu-charge", "fsm/rules_failure_blame.go", []string{
		"*restarts--", "",
		// refundRestarts shares that code, but still returns the restart for the failure of a peer.
		"rec.EarlierCauses[i].Fault = musterv1.Cause_FAULT_PEER", "rec.EarlierCauses[i].Fault = musterv1.Cause_FAULT_PEER\nrec.Restarts--",
	}},
}

func init() {
	for _, m := range gpuMutants {
		neededFaults[m.name] = string(gpuPlan)
	}
}
