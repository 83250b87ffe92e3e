package serve

import (
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/host/gpu"
	"muster/cmd/internal/parse"
)

// leastInterval is the minimum of --gpu-poll and --check-every, which start a process each time.
const leastInterval = 10 * time.Millisecond

func (f *agentFlags) registerGPUs(cmd *cobra.Command) {
	f.oneGPUList = true // only `muster host` has a flag for it
	flagdef.Path(cmd, &f.gpus.KernelLog, "kernel-log", "",
		"file or FIFO to read the kernel log from, to detect GPU faults (default: /dev/kmsg)")
	flagdef.Duration(cmd, &f.gpus.Poll, "gpu-poll", gpu.DefaultPoll, "interval for polling GPU utilization and health, or 0 to disable polling")
}

func (f *agentFlags) gpuOptions() (gpu.Options, error) {
	if f.gpus.Poll != 0 && f.gpus.Poll < leastInterval {
		return f.gpus, parse.Usagef("--gpu-poll %v: give at least %v, or 0 to disable polling", f.gpus.Poll, leastInterval)
	}
	if path := f.gpus.KernelLog; path != "" {
		if err := gpu.CheckLog(path); err != nil {
			return f.gpus, parse.Usagef("--kernel-log %s: %w; give a readable file or FIFO, or /dev/null for no log", path, err)
		}
	}
	return f.gpus, nil
}

func (f *hostFlags) registerHealth(cmd *cobra.Command) {
	flagdef.Bool(cmd, &f.gpus.AvoidBusy, "avoid-busy-gpus", true,
		"do not assign a GPU to a rank while a process outside Muster is using its memory; --gpu-poll 0 turns this off too")
	flagdef.Duration(cmd, &f.checkEvery, "check-every", 0,
		"interval for running --check while the host is idle; after a failure, the host gets no ranks until the check passes (default: never)")
}

func (f *hostFlags) checkHealth() error {
	switch {
	case f.checkEvery != 0 && f.checkEvery < leastInterval:
		return parse.Usagef("--check-every %v: give at least %v, such as 10m", f.checkEvery, leastInterval)
	case f.checkEvery != 0 && f.check == "":
		return parse.Usagef("--check-every needs --check with the command to run")
	}
	return nil
}
