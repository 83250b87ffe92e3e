package rig

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"time"

	"muster/cmd/internal/bench/local"
)

// KeepAwake keeps all processors from sleeping, by loops that yield to any other process. A virtual
// processor that sleeps can need tens of milliseconds to wake up. It needs chrt.
func KeepAwake(g *local.Group) error {
	for range runtime.NumCPU() {
		if _, err := g.Start("awake", exec.Command("chrt", "--idle", "0", "sh", "-c", "while :; do :; done")); err != nil {
			return err
		}
	}
	return nil
}

// Stolen returns how long the processors of this virtual machine have waited for real ones, in all.
// It is 0 where the kernel does not report that.
func Stolen() time.Duration {
	const tick = 10 * time.Millisecond
	stat, _ := os.ReadFile("/proc/stat")
	var other, ticks int64
	_, _ = fmt.Sscanf(string(stat), "cpu %d %d %d %d %d %d %d %d", &other, &other, &other, &other, &other, &other, &other, &ticks)
	return time.Duration(ticks) * tick
}
