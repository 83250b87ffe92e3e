package statedir

import (
	"fmt"
	"path/filepath"
)

// peakFile has the number of an order, and the peak memory of its run. The number exposes a stale
// file: directories are reused, so a crash of the machine can bring back an earlier run's.
const peakFile = "peak"

// KeepPeak stores the most memory that a run has used so far. The text never gets shorter, so one
// write replaces it. After an error the next agent only knows a lower peak.
func (d *Dir) KeepPeak(order, bytes uint64) {
	if d.path != "" {
		_ = d.machine.WriteStart(filepath.Join(d.RankDir(order), peakFile), fmt.Appendln(nil, order, bytes))
	}
}

// Peak returns the value of the last KeepPeak; 0 if there is none.
func (d *Dir) Peak(order uint64) uint64 {
	if d.path == "" {
		return 0
	}
	const maxText = 64
	text := d.machine.ReadStart(filepath.Join(d.RankDir(order), peakFile), maxText)
	var storedOrder, bytes uint64
	if _, err := fmt.Sscan(string(text), &storedOrder, &bytes); err != nil || storedOrder != order {
		return 0
	}
	return bytes
}
