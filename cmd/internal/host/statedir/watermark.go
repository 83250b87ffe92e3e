package statedir

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"path/filepath"
	"strings"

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
// The file ends with a checksum. Releases up to v1.4.0 ignore it, and replace the whole file with
// one that has none. A number that is too low could repeat a run, and one that is too high would
// fail every job. But no earlier agent has seen an order from after this agent's join. So the
// number of that join replaces a damaged file, and limits a file without a checksum. A deleted file
// looks like that of a host that has never started a program.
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
	doubt            doubt
}

// doubt is why the stored numbers may be wrong.
type doubt int

const (
	noDoubt doubt = iota
	noChecksum
	damaged
)

// fields returns the file's content before the checksum. The numbers have a fixed width, so that a
// write in place never changes the size of the file.
func (w *Watermark) fields(boot string) string {
	return fmt.Sprintf("%s %20d %20d %s", boot, w.highest, w.earlier, w.cluster)
}

func withChecksum(fields string) string {
	return fmt.Sprintf("%s crc32 %08x\n", fields, crc32.ChecksumIEEE([]byte(fields)))
}

// ReadWatermark returns the watermark that the last agent has left.
func (d *Dir) ReadWatermark() Watermark {
	w := Watermark{machine: d.machine, boot: d.machine.Boot()}
	if d.path == "" || w.boot == "" {
		return w
	}
	w.path = filepath.Join(d.path, watermarkFile)
	var storedBoot string
	text, err := d.machine.ReadFile(w.path)
	if errors.Is(err, fs.ErrNotExist) { // until the first start
		return w
	}
	stored, _, _ := strings.Cut(string(text), " crc32 ") // The cluster before it may be empty.
	_, _ = fmt.Sscan(stored, &storedBoot, &w.highest, &w.earlier, &w.cluster)
	fields := w.fields(storedBoot)
	isPrintable := !strings.ContainsFunc(fields, func(r rune) bool { return r < ' ' || r > '~' })
	switch {
	case string(text) == withChecksum(fields):
		w.doubt = noDoubt
	case string(text) == fields+"\n" && isPrintable:
		w.doubt = noChecksum
	default:
		w.doubt = damaged
	}
	if storedBoot != w.boot {
		w.earlier = w.highest
	}
	return w
}

// IsDamaged reports whether the file is unusable, until Repair is called.
func (w *Watermark) IsDamaged() bool { return w.doubt == damaged }

// Repair corrects doubtful numbers by the number that the cluster of a rank had at this agent's
// join. It must precede MayHaveRun and Cover.
func (w *Watermark) Repair(rank *client.Rank, joinNumber uint64) {
	switch w.doubt {
	case damaged:
		w.cluster = rank.Order.GetClusterId()
		w.highest = joinNumber
		w.earlier = joinNumber
	case noChecksum:
		w.highest = min(w.highest, joinNumber)
		w.earlier = min(w.earlier, joinNumber)
	}
	w.doubt = noDoubt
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
	text := []byte(withChecksum(w.fields(w.boot)))
	err := w.machine.WriteFile(w.path, text, mode)
	w.synced = err == nil
	if err != nil {
		return fmt.Errorf("sync the order of a rank: %w", err)
	}
	return nil
}
