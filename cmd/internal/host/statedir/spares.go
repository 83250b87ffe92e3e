package statedir

import (
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
)

// maxUsed bounds the directories of ended runs that wait for another run.
const maxUsed = 256

// PrepareSpares makes sure that the directories of n more ranks exist. Creating their files is most
// of an agent's work at the start of a rank.
func (d *Dir) PrepareSpares(n int) error {
	if d.path == "" {
		return nil
	}
	d.mu.Lock()
	missing, used := n-len(d.spares), d.used
	d.used = nil
	d.mu.Unlock()
	for _, dir := range used {
		d.removeRank(dir)
	}
	if err := os.Mkdir(filepath.Join(d.path, spareDir), 0o700); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	for range missing {
		dir := filepath.Join(d.path, spareDir, randomHex(8))
		if err := errors.Join(keeper.MakeDir(dir), os.WriteFile(filepath.Join(dir, orderFile), nil, 0o600)); err != nil {
			return errors.Join(err, os.RemoveAll(dir))
		}
		d.mu.Lock()
		d.spares = append(d.spares, dir)
		d.mu.Unlock()
	}
	return nil
}

// useSpare stores an order in a spare directory, and renames that to dir. It reports success.
func (d *Dir) useSpare(dir string, order []byte) bool {
	spare := d.takeSpare()
	if spare == "" {
		return false
	}
	f, err := os.OpenFile(filepath.Join(spare, orderFile), os.O_WRONLY, 0) // after O_TRUNC, ext4 would flush it
	if err == nil {
		_, err = f.Write(order)
		err = errors.Join(err, f.Truncate(int64(len(order))), f.Close())
	}
	if err != nil || os.Rename(spare, dir) != nil {
		_ = os.RemoveAll(spare)
		return false
	}
	return true
}

// keepForReuse leaves the directory of an ended run to the next rank, or to PrepareSpares. It
// reports success.
func (d *Dir) keepForReuse(dir string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	aside := filepath.Join(d.path, spareDir, gonePrefix+randomHex(8))
	if !d.IsLocal() || len(d.used) >= maxUsed || unix.Rename(dir, aside) != nil {
		return false
	}
	d.used = append(d.used, aside)
	return true
}

// takeSpare returns an empty text if there is none. A host that starts one short program after the
// other never prepares any, and uses those of ended runs again.
func (d *Dir) takeSpare() string {
	if dir := d.takeFirst(&d.spares); dir != "" {
		return dir
	}
	dir := d.takeFirst(&d.used)
	if dir != "" {
		_ = unix.Unlink(filepath.Join(dir, peakFile))
	}
	if dir == "" || keeper.ResetDir(dir, orderFile) {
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
