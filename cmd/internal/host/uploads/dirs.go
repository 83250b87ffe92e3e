package uploads

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"muster/cmd/internal/host/machine"
)

// DefaultDir is the Config.Dir for the copies of other users, who cannot enter the
// state directory.
const DefaultDir = "/var/lib"

// uploadDir returns the directory with the copies of a user. A nil u means the agent's user, whose
// directory also has the cache of archives.
func (s *Store) uploadDir(u *machine.User) (string, error) {
	state := s.cfg.State
	switch {
	case state.Path() == "":
		return state.TempDir(0) // no order has that number
	case s.cfg.Dir == "" && !u.IsOther():
		return filepath.Join(state.Path(), "uploads"), nil
	}
	// The agents of a machine must not delete each other's copies.
	name := fmt.Sprintf("muster-uploads-%08x", crc32.ChecksumIEEE([]byte(state.Path())))
	suffix, _ := s.machine.ReadFile(filepath.Join(state.Path(), suffixFile)) // mostly there is none
	isDamaged := bytes.ContainsAny(suffix, "\x00/")                          // any other suffix is as good as the original
	if !isDamaged {
		name += string(suffix)
	}
	return filepath.Join(cmp.Or(s.cfg.Dir, DefaultDir), name), nil
}

// suffixFile in the state directory has the end of the name of the directory below Config.Dir.
const suffixFile = "uploads-suffix"

// chooseDirName creates the agent's directory below Config.Dir. If a user has taken that name, it
// stores a random suffix for the name instead. createUploadDir reports all other trouble.
func (s *Store) chooseDirName() error {
	if s.cfg.Dir == "" || s.cfg.State.Path() == "" {
		return nil
	}
	s.naming.Lock()
	defer s.naming.Unlock()
	dir, _ := s.uploadDir(nil)
	err := s.machine.Mkdir(dir)
	isTaken := errors.Is(err, fs.ErrExist) && !s.machine.IsOwnDir(dir)
	if !isTaken {
		return nil
	}
	return s.machine.WriteFile(filepath.Join(s.cfg.State.Path(), suffixFile), []byte("-"+rand.Text()[:8]), machine.Durable)
}

// uploadDirs returns the existing upload directories, for the agent's user and for other users.
func (s *Store) uploadDirs() (dirs []string) {
	if s.cfg.State.Path() == "" && !s.wereUsed() {
		return nil // uploadDir would create a temporary directory that no keeper removes
	}
	anyOtherUser := &machine.User{Credential: syscall.Credential{Uid: uint32(os.Geteuid() + 1)}}
	for _, u := range []*machine.User{nil, anyOtherUser} {
		if dir, err := s.uploadDir(u); err == nil && !slices.Contains(dirs, dir) && s.machine.IsOwnDir(dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

func ownerOf(info fs.FileInfo) int { return int(info.Sys().(*syscall.Stat_t).Uid) }

// createUploadDir creates the result of uploadDir, and lets the user pass through it.
func (s *Store) createUploadDir(dir string, u *machine.User) error {
	if u.IsOther() {
		if err := CheckDir(filepath.Dir(dir), s.cfg.State.Path()); err != nil {
			return err
		}
	}
	if err := s.machine.MkdirAll(dir); err != nil {
		return err
	}
	if !s.machine.IsOwnDir(dir) {
		return fmt.Errorf("%s is a link or belongs to another user; delete it", dir)
	}
	if u.IsOther() {
		return os.Chmod(dir, 0o711)
	}
	return nil
}

// CheckDir returns why a Config.Dir does not suit programs of other users. Those users must be able
// to reach dir, and must not be able to replace a part of its path. It trusts the owners of the
// directories above the state directory, as the agent does anyway.
func CheckDir(dir, stateDir string) error {
	resolved, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return fmt.Errorf("--upload-dir: %w", err)
	}
	for part := resolved; ; part = filepath.Dir(part) {
		info, err := os.Stat(part)
		if err != nil {
			return fmt.Errorf("--upload-dir: %w", err)
		}
		switch {
		case isChangeable(part, info, stateDir):
			return fmt.Errorf("--upload-dir %s: other users can change %s; give a directory that only root can change", dir, part)
		case info.Mode()&0o001 == 0: // others may not enter
			return fmt.Errorf("--upload-dir %s: programs of other users cannot enter %s; give a directory that they can reach", dir, part)
		case part == filepath.Dir(part):
			return nil
		}
	}
}

// ChangeablePart returns a directory at or above dir that other users can change, as in CheckDir;
// empty if there is none. dir must have no links.
func ChangeablePart(dir, stateDir string) string {
	for part := dir; part != filepath.Dir(part); part = filepath.Dir(part) {
		if info, err := os.Stat(part); err != nil || isChangeable(part, info, stateDir) {
			return part
		}
	}
	return ""
}

func isChangeable(dir string, info fs.FileInfo, stateDir string) bool {
	trusted := ownerOf(info) == 0 || strings.HasPrefix(stateDir, dir+"/")
	othersCanWrite := info.Mode()&0o022 != 0 && info.Mode()&fs.ModeSticky == 0
	return !trusted || othersCanWrite
}
