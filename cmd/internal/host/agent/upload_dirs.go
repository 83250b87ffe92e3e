package agent

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/archive"
)

// defaultUploadDir is the Config.UploadDir for the copies of other users, who cannot enter the
// state directory.
const defaultUploadDir = "/var/lib"

// uploadDir returns the directory with the copies of a user. That of the agent, nil, also has the
// cache.
func (a *Agent) uploadDir(u *User) (string, error) {
	state := a.cfg.State
	switch {
	case state.path == "":
		return state.tempDir(0) // no order has that number
	case a.cfg.UploadDir == "" && !isOther(u):
		return filepath.Join(state.path, "uploads"), nil
	}
	// The agents of a machine must not delete each other's copies.
	own := fmt.Sprintf("muster-uploads-%08x", crc32.ChecksumIEEE([]byte(state.path)))
	return filepath.Join(cmp.Or(a.cfg.UploadDir, defaultUploadDir), own), nil
}

// uploadDirs returns the results of uploadDir that exist.
func (a *Agent) uploadDirs() (dirs []string) {
	if a.cfg.State.path == "" && !a.uploads.wereUsed() {
		return nil // the last keeper of `muster run` removes only an empty temporary directory
	}
	for _, u := range []*User{nil, {Credential: syscall.Credential{Uid: uint32(os.Geteuid() + 1)}}} {
		if dir, err := a.uploadDir(u); err == nil && !slices.Contains(dirs, dir) && a.isOwnDir(dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

func isOther(u *User) bool { return u != nil && int(u.Uid) != os.Geteuid() }

// isOwnDir reports whether a directory exists, and no other user has put it there. Its parent may
// be open to all, as /tmp is.
func (a *Agent) isOwnDir(dir string) bool {
	if a.cfg.State.local() == nil {
		return true
	}
	info, err := os.Lstat(dir)
	return err == nil && info.IsDir() && ownerOf(info) == os.Geteuid()
}

func ownerOf(info fs.FileInfo) int { return int(info.Sys().(*syscall.Stat_t).Uid) }

// createUploadDir creates the result of uploadDir, and lets the user pass through it.
func (a *Agent) createUploadDir(dir string, u *User) error {
	if isOther(u) {
		if err := CheckUploadDir(filepath.Dir(dir), a.cfg.State.path); err != nil {
			return err
		}
	}
	if err := a.cfg.State.machine.MkdirAll(dir); err != nil {
		return err
	}
	if !a.isOwnDir(dir) {
		return fmt.Errorf("%s is a link or belongs to another user; delete it", dir)
	}
	if isOther(u) {
		return os.Chmod(dir, 0o711)
	}
	return nil
}

// CheckUploadDir returns why a Config.UploadDir does not suit programs of other users. These must
// reach it, and must not be able to replace a part of its path. It trusts the owners of the
// directories above the state directory, as the agent does anyway.
func CheckUploadDir(dir, stateDir string) error {
	resolved, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return fmt.Errorf("--upload-dir: %w", err)
	}
	for part := resolved; ; part = filepath.Dir(part) {
		info, err := os.Stat(part)
		if err != nil {
			return fmt.Errorf("--upload-dir: %w", err)
		}
		trusted := ownerOf(info) == 0 || strings.HasPrefix(stateDir, part+"/")
		writable := info.Mode()&0o022 != 0 && info.Mode()&fs.ModeSticky == 0
		switch {
		case !trusted || writable:
			return fmt.Errorf("--upload-dir %s: other users can change %s; give a directory that only root can change", dir, part)
		case info.Mode()&0o001 == 0:
			return fmt.Errorf("--upload-dir %s: programs of other users cannot enter %s; give a directory that they can reach", dir, part)
		case part == filepath.Dir(part):
			return nil
		}
	}
}

func (*localMachine) Create(path string) (io.WriteCloser, error) {
	_ = os.Remove(path) // a reader may still have it open
	return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
}

func (*localMachine) Unpack(dir, name string, content io.Reader, a *musterv1.Archive, u *User) error {
	if err := cmp.Or(os.Mkdir(dir, 0o700), os.Mkdir(filepath.Join(dir, name), 0o700)); err != nil {
		return err
	}
	root, err := os.OpenRoot(filepath.Join(dir, name))
	if err != nil {
		return err
	}
	defer root.Close()
	if err := archive.Unpack(content, a, root); err != nil || !isOther(u) {
		return err
	}
	err = filepath.WalkDir(root.Name(), func(path string, _ fs.DirEntry, err error) error {
		return cmp.Or(err, os.Lchown(path, int(u.Uid), int(u.Gid)))
	})
	if err != nil {
		return err
	}
	return os.Chmod(dir, 0o711) // last, so that no process of the user can have changed the tree
}

// removeTree is os.RemoveAll, which follows no link, also for the read-only directories that some
// tools make.
func removeTree(path string) error {
	err := os.RemoveAll(path)
	if !errors.Is(err, fs.ErrPermission) || os.Geteuid() == 0 { // modes do not hinder root
		return err
	}
	_ = filepath.WalkDir(path, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() {
			_ = os.Chmod(path, 0o700) // the next removal reports what is left
		}
		return nil
	})
	return os.RemoveAll(path)
}
