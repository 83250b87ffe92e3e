package sshd

import (
	"cmp"
	"errors"
	"os"
	"os/user"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// These requests avoid package os where it differs from the system. For example, os.Remove deletes
// both files and directories. No path is cleaned, since ".." may follow a link.

func (s *sftpServer) remove(r sftpRequest) error      { return unix.Unlink(r.path) }
func (s *sftpServer) rmdir(r sftpRequest) error       { return unix.Rmdir(r.path) }
func (s *sftpServer) hardlink(r sftpRequest) error    { return unix.Link(r.path, r.newPath) }
func (s *sftpServer) posixRename(r sftpRequest) error { return unix.Rename(r.path, r.newPath) }

// symlink takes the target first, as OpenSSH does. The draft has the opposite order.
func (s *sftpServer) symlink(r sftpRequest) error { return unix.Symlink(r.path, r.newPath) }

func (s *sftpServer) mkdir(r sftpRequest) error {
	return unix.Mkdir(r.path, r.attributes.modeOr(0o777))
}

// rename renames a file, and fails if the new path exists.
func (s *sftpServer) rename(r sftpRequest) error {
	err := renameExclusively(r.path, r.newPath)
	mayLackSupport := err == unix.EINVAL || err == unix.ENOSYS // NFS, for example, has no exclusive rename
	if !mayLackSupport {
		return err
	}
	if _, err := os.Lstat(r.newPath); err == nil {
		return unix.EEXIST
	}
	return unix.Rename(r.path, r.newPath)
}

func (s *sftpServer) readlink(r sftpRequest) error {
	target, err := os.Readlink(r.path)
	s.answer.path(target)
	return err
}

func (s *sftpServer) realpath(r sftpRequest) error {
	path, err := resolvePath(cmp.Or(r.path, "."))
	s.answer.path(path)
	return err
}

// expandPath takes "~" for the working directory, as scp does by itself, and "~NAME" for a home.
func (s *sftpServer) expandPath(r sftpRequest) error {
	first, rest, _ := strings.Cut(r.path, "/")
	if first == "~" {
		r.path = "./" + rest
	} else if name, ok := strings.CutPrefix(first, "~"); ok {
		account, err := user.Lookup(name)
		if err != nil {
			return unix.ENOENT
		}
		r.path = account.HomeDir + "/" + rest
	}
	return s.realpath(r)
}

// resolvePath returns an absolute path with its links resolved. The last element may be missing,
// since clients resolve a name before they create the file.
func resolvePath(path string) (string, error) {
	missing := ""
	if _, err := os.Stat(path); errors.Is(err, unix.ENOENT) {
		path, missing = filepath.Split(strings.TrimRight(path, "/"))
	} else if err != nil {
		return "", err
	}
	path, err := filepath.EvalSymlinks(path)
	if err != nil || filepath.IsAbs(path) {
		return filepath.Join(path, missing), err
	}
	dir, err := unix.Getwd() // os.Getwd prefers PWD, which may contain links
	return filepath.Join(dir, path, missing), err
}

// path answers with a list of one name, which has no attributes.
func (a *sftpAnswer) path(path string) {
	a.begin(fxpName)
	a.uint32(1)
	a.text(path, path) // the name, and its long form for listings
	a.uint32(0)
}
