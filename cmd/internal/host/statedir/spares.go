package statedir

import (
	"errors"
	"os"
	"path/filepath"
)

// A new rank gets its directory from the first of these sources: a spare that PrepareSpares has
// made, the directory of an ended run, or else a new one. The first two lie below spareDir. A
// directory leaves spareDir before its order is confirmed, so the next agent can empty spareDir.

// maxUsed bounds the directories of ended runs that wait for another run.
const maxUsed = 256

// PrepareSpares makes sure that the directories of n more ranks exist. Creating their files is most
// of an agent's work at the start of a rank. It also deletes the directories of ended runs.
func (d *Dir) PrepareSpares(n int) error {
	if d.path == "" {
		return nil
	}
	d.mu.Lock()
	missing := n - len(d.spares)
	used := d.used
	d.used = nil
	d.mu.Unlock()
	for _, dir := range used {
		d.removeRank(dir)
	}
	if err := d.machine.Mkdir(filepath.Join(d.path, spareDir)); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	for range missing {
		dir := filepath.Join(d.path, spareDir, randomHex(8))
		if err := d.machine.MakeKeeperDir(dir, orderFile); err != nil {
			return errors.Join(err, d.machine.RemoveAll(dir))
		}
		d.mu.Lock()
		d.spares = append(d.spares, dir)
		d.mu.Unlock()
	}
	return nil
}

// removeOldSpares deletes the spare directories that the previous agent has left.
func (d *Dir) removeOldSpares() {
	names, _ := d.machine.ReadDir(filepath.Join(d.path, spareDir)) // there may be none
	for _, name := range names {
		d.removeRank(filepath.Join(d.path, spareDir, name))
	}
}

// useSpare stores an order in a spare directory, and renames that to dir. It reports success.
func (d *Dir) useSpare(dir string, order []byte) bool {
	spare := d.takeSpare()
	if spare == "" {
		return false
	}
	err := d.machine.Rewrite(filepath.Join(spare, orderFile), order)
	if err == nil {
		err = d.machine.Rename(spare, dir)
	}
	if err != nil {
		_ = d.machine.RemoveAll(spare)
		return false
	}
	return true
}

// keepForReuse leaves the directory of an ended run for the next rank, until PrepareSpares deletes
// it. It reports success.
func (d *Dir) keepForReuse(dir string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	aside := filepath.Join(d.path, spareDir, gonePrefix+randomHex(8))
	if len(d.used) >= maxUsed || d.machine.Rename(dir, aside) != nil {
		return false
	}
	d.used = append(d.used, aside)
	return true
}

// takeSpare returns a prepared directory, or else the reset directory of an ended run, or else "".
// A host that starts short programs without a pause never prepares any, and relies on reuse.
func (d *Dir) takeSpare() string {
	if dir := d.takeFirst(&d.spares); dir != "" {
		return dir
	}
	dir := d.takeFirst(&d.used)
	if dir == "" {
		return ""
	}
	_ = d.machine.Unlink(filepath.Join(dir, peakFile))
	if d.machine.ResetKeeperDir(dir, orderFile) {
		return dir
	}
	d.removeRank(dir)
	return ""
}

func (d *Dir) takeFirst(dirs *[]string) (dir string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(*dirs) > 0 {
		dir, *dirs = (*dirs)[0], (*dirs)[1:]
	}
	return dir
}
