package cores

import (
	"slices"

	"muster/cmd/internal/sys/proc"
)

// slowPercent separates slow cores from cores that only boost a little less than the best ones. The
// slow cores of a DGX Spark have 70 % of the capacity of its fast ones.
const slowPercent = 85

// DifferInSpeed reports whether some CPUs include both fast and slow cores.
//
// No single file tells that. Arm kernels state a capacity for each CPU, but most x86 kernels state
// the same for all. Intel's efficiency cores have their own performance counters, and AMD's compact
// cores only have a lower maximum frequency.
func (s Sysfs) DifferInSpeed(cpus proc.CPUs) bool {
	efficient := proc.ParseCPUs(s.read("devices/cpu_atom/cpus"))
	isEfficient := func(cpu int) bool { return slices.Contains(efficient, cpu) }
	isOther := func(cpu int) bool { return !isEfficient(cpu) }
	isHybrid := slices.ContainsFunc(cpus, isEfficient) && slices.ContainsFunc(cpus, isOther)
	return isHybrid || s.variesWidely(cpus, "cpu_capacity") || s.variesWidely(cpus, "cpufreq/cpuinfo_max_freq")
}

// variesWidely reports whether the number in a file of one CPU is below slowPercent of another's.
func (s Sysfs) variesWidely(cpus proc.CPUs, file string) bool {
	var speeds []int
	for _, cpu := range cpus {
		if speed := s.readNumber("devices/system/cpu/cpu%d/%s", cpu, file); speed > 0 {
			speeds = append(speeds, speed)
		}
	}
	return len(speeds) > 0 && 100*slices.Min(speeds) < slowPercent*slices.Max(speeds)
}
