package proc

import (
	"slices"
	"strconv"
	"strings"
)

// maxCPUs is the number of CPUs that Linux supports at most.
const maxCPUs = 8192

// CPUs has numbers of logical CPUs.
type CPUs []int

// ParseCPUs reads a list of the kernel, such as "0-3,8". It returns nil for any other text.
func ParseCPUs(list string) (cpus CPUs) {
	for part := range strings.SplitSeq(strings.TrimSpace(list), ",") {
		from, to, isRange := strings.Cut(part, "-")
		if !isRange {
			to = from
		}
		first, err1 := strconv.Atoi(from)
		last, err2 := strconv.Atoi(to)
		if err1 != nil || err2 != nil || last >= maxCPUs {
			return nil
		}
		for cpu := first; cpu <= last; cpu++ {
			cpus = append(cpus, cpu)
		}
	}
	return cpus
}

// String returns the CPUs as a list of the kernel, in ascending order.
func (c CPUs) String() string {
	var parts []string
	for rest := slices.Sorted(slices.Values(c)); len(rest) > 0; {
		length := 1
		for length < len(rest) && rest[length] == rest[0]+length {
			length++
		}
		part := strconv.Itoa(rest[0])
		if length > 1 {
			part += "-" + strconv.Itoa(rest[length-1])
		}
		parts = append(parts, part)
		rest = rest[length:]
	}
	return strings.Join(parts, ",")
}
