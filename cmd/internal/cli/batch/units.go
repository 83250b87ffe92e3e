package batch

import (
	"fmt"
	"strings"
	"time"
)

// Slurm counts whole processors and megabytes, where Muster counts thousandths and bytes.
const (
	milliPerCPU = 1000
	megabyte    = 1 << 20
)

// formatClock writes a duration as sacct and scontrol do: "00:06:00" or "2-00:05:00".
func formatClock(d time.Duration) string {
	days, hours := int(d.Hours())/24, int(d.Hours())%24
	clock := fmt.Sprintf("%02d:%02d:%02d", hours, int(d.Minutes())%60, int(d.Seconds())%60)
	if days == 0 {
		return clock
	}
	return fmt.Sprintf("%d-%s", days, clock)
}

// sizeUnits are the letters of 2^10, 2^20 and so on.
const sizeUnits = "KMGTP"

// formatSize formats bytes in a unit. If unit is empty, it rounds down to KiB, and takes the
// greatest unit that leaves a whole number.
func formatSize(bytes uint64, unit string) string {
	bytesOf := func(power int) uint64 { return 1 << (10 * power) }
	power := strings.Index(sizeUnits, unit) + 1 // 1 for K, and for no unit
	if unit == "" {
		bytes -= bytes % 1024
		for bytes > 0 && power < len(sizeUnits) && bytes%bytesOf(power+1) == 0 {
			power++
		}
	}
	unitBytes, letter := bytesOf(power), sizeUnits[power-1]
	switch {
	case bytes == 0:
		return "0"
	case bytes%unitBytes == 0:
		return fmt.Sprintf("%d%c", bytes/unitBytes, letter)
	}
	return fmt.Sprintf("%.2f%c", float64(bytes)/float64(unitBytes), letter)
}
