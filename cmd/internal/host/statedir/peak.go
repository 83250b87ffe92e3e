package statedir

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
)

// peakFile names its order, since a crash of the machine can bring back that of an earlier run.
const peakFile = "peak"

// KeepPeak stores the most memory that a run has used so far. The text never gets shorter, so one
// write replaces it. After an error the next agent only knows a lower peak.
func (d *Dir) KeepPeak(order, bytes uint64) {
	if file := d.openPeak(order, os.O_WRONLY|os.O_CREATE); file != nil {
		defer file.Close()
		_, _ = file.WriteAt(fmt.Appendln(nil, order, bytes), 0)
	}
}

// Peak returns the value of the last KeepPeak; 0 if there is none.
func (d *Dir) Peak(order uint64) uint64 {
	file := d.openPeak(order, os.O_RDONLY)
	if file == nil {
		return 0
	}
	defer file.Close()
	var of, bytes uint64
	if _, err := fmt.Fscan(io.NewSectionReader(file, 0, 64), &of, &bytes); err != nil || of != order {
		return 0
	}
	return bytes
}

// openPeak returns nil if it fails. A program of the agent's own user can write to the directory.
func (d *Dir) openPeak(order uint64, flags int) *os.File {
	if d.path == "" || !d.IsLocal() {
		return nil
	}
	file, _ := os.OpenFile(filepath.Join(d.RankDir(order), peakFile), flags|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0o600)
	return file
}
