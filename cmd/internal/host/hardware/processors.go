package hardware

import (
	"fmt"
	"os"
	"runtime"

	"muster/cmd/internal/sys/proc"
)

// CheckProcessors returns an error if the CPU affinity of this process allows fewer processors than
// there are ranks. Ranks inherit the affinity, and would run slowly. It returns nil if all
// processors are allowed, since the user has then chosen the number of ranks for this machine.
func CheckProcessors(ranks uint32) error {
	online, _ := os.ReadFile("/sys/devices/system/cpu/online") // without it, no binding is known
	inSlurm := os.Getenv("SLURM_JOB_ID") != ""
	return checkProcessors(int(ranks), runtime.NumCPU(), countProcessors(string(online)), inSlurm)
}

func checkProcessors(ranks, allowed, online int, inSlurm bool) error {
	if ranks <= allowed || allowed >= online {
		return nil
	}
	remedy := "widen the CPU affinity of this command, or the cpuset of its container"
	if inSlurm {
		remedy = fmt.Sprintf("give srun and sbatch --cpus-per-task %d or more", ranks)
	}
	return fmt.Errorf("%d ranks share only %d of this machine's %d CPUs: %s", ranks, allowed, online, remedy)
}

// countProcessors counts a list of the kernel, such as "0-3,8". It returns 0 for any other text.
func countProcessors(list string) int { return len(proc.ParseCPUs(list)) }
