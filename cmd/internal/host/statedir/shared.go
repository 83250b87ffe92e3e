package statedir

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
)

// sharedLink in the directory of a rank leads to a directory that its program can write to.
const sharedLink = "shared"

// Share creates a temporary directory for a program that runs as u, who cannot enter the state
// directory. It also stores the account, for UserOf.
func (d *Dir) Share(order uint64, u *machine.User) (string, error) {
	if dir := d.Shared(order); dir != "" { // left by a postponed start, possibly for another user
		d.Aside(dir, 0, func() { _ = removeShared(dir) }) // in the background, without waiting
		if err := os.Remove(filepath.Join(d.RankDir(order), sharedLink)); err != nil {
			return "", err
		}
	}
	dir, err := keeper.NewSharedDir(keeper.TempFor(&u.Credential))
	if err != nil {
		return "", err
	}
	if err := os.Symlink(dir, filepath.Join(d.RankDir(order), sharedLink)); err != nil {
		return "", errors.Join(err, os.Remove(keeper.SharedRoot(dir)))
	}
	return dir, errors.Join(keeper.ShareDir(dir, &u.Credential), d.keepUser(order, u))
}

// Shared returns the directory that Share has made; empty if there is none.
func (d *Dir) Shared(order uint64) string {
	if d.path == "" {
		return ""
	}
	dir, _ := d.machine.Readlink(filepath.Join(d.RankDir(order), sharedLink))
	return dir
}

// userFile in the directory of a rank has the account of its program. The next agent may have
// another --user, and the account may have changed or gone.
const userFile = "user"

func (d *Dir) keepUser(order uint64, u *machine.User) error {
	text, err := json.Marshal(u)
	if err != nil {
		return err
	}
	return d.machine.WriteFile(filepath.Join(d.RankDir(order), userFile), text, machine.Unsynced)
}

// UserOf returns the account that Share has stored; nil if it cannot be read.
func (d *Dir) UserOf(order uint64) (u *machine.User) {
	text, err := d.machine.ReadFile(filepath.Join(d.RankDir(order), userFile))
	if err != nil || json.Unmarshal(text, &u) != nil {
		return nil
	}
	return u
}
