package simulation

// onlyGPUs, as the value of -having, keeps only the run with failing GPUs of each fourth seed.
const onlyGPUs = "gpus"

var gpuMutants = []mutant{
	{"a place gets a GPU that is out", "gpu-out", "fsm/host_pool.go", []string{
		"isOut(h.gpu(device))", "false",
	}},
	{"a late fault of a GPU returns no restart", "gpu-charge", "fsm/gpu_blame_late.go", []string{
		"max(*restarts, 1)-1", "*restarts",
	}},
}

func init() {
	for _, m := range gpuMutants {
		neededFaults[m.name] = onlyGPUs
	}
}
