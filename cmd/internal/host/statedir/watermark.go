package statedir

import (
	"fmt"
	"path/filepath"

	"muster/cmd/internal/host/machine"
	"muster/transport/client"
)

const watermarkFile = "watermark"

// Watermark keeps an order from running twice if the machine loses power. The files of a rank are
// not synced, and the leader repeats an order whose confirmation it has not received. So before a
// program starts, the disk has a number at least as high as the program's order. One write covers
// all orders that have arrived, and changes no directory.
//
// For example, orders 7 to 9 have arrived, so the start of 7 writes 9. If the power fails then, the
// next agent reports 8 and 9 as lost too, although they have never run.
//
// Only Agent.Spawn uses it, so it needs no lock.
type Watermark struct {
	machine machine.Machine
	path    string // empty if no agent follows, or if the boot is unknown
	boot    string

	cluster string // the numbers of different clusters are unrelated
	// highest bounds the orders that have ever started, and earlier those started before this boot.
	highest, earlier uint64
	synced           bool // this agent has written the file; the previous agent may have died mid-write
}

// ReadWatermark returns the watermark that the last agent has left.
func (d *Dir) ReadWatermark() Watermark {
	w := Watermark{machine: d.machine, boot: d.machine.Boot()}
	if d.path == "" || w.boot == "" {
		return w
	}
	w.path = filepath.Join(d.path, watermarkFile)
	var storedBoot string
	text, _ := d.machine.ReadFile(w.path) // it is missing until the first start
	_, _ = fmt.Sscan(string(text), &storedBoot, &w.highest, &w.earlier, &w.cluster)
	if storedBoot != w.boot {
		w.earlier = w.highest
	}
	return w
}

// MayHaveRun reports whether an order may have started in an earlier boot.
func (w *Watermark) MayHaveRun(rank *client.Rank) bool {
	return rank.Order.GetClusterId() == w.cluster && rank.Number <= w.earlier
}

// Cover raises the watermark on the disk to at least the order of a rank. If it has to write, it
// also covers the later orders up to newest.
func (w *Watermark) Cover(rank *client.Rank, newest uint64) error {
	if cluster := rank.Order.GetClusterId(); cluster != w.cluster {
		w.cluster = cluster
		w.highest = 0
		w.earlier = 0
		w.synced = false
	}
	isCovered := w.synced && rank.Number <= w.highest
	if w.path == "" || isCovered {
		return nil
	}
	mode := machine.Durable
	if w.synced {
		mode = machine.InPlace
	}
	w.highest = max(w.highest, rank.Number, newest)
	// The numbers have a fixed width, so that a write in place never changes the size of the file.
	text := fmt.Appendf(nil, "%s %20d %20d %s\n", w.boot, w.highest, w.earlier, w.cluster)
	err := w.machine.WriteFile(w.path, text, mode)
	w.synced = err == nil
	if err != nil {
		return fmt.Errorf("sync the order of a rank: %w", err)
	}
	return nil
}
