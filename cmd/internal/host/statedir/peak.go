package statedir

import (
	"fmt"
	"path/filepath"
)

// peakFile has the number of an order, and the peak of its run. Directories are reused, so a crash
// of the machine can bring back the file of an earlier run.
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
	var of, bytes uint64
	if _, err := fmt.Sscan(string(text), &of, &bytes); err != nil || of != order {
		return 0
	}
	return bytes
}
