//go:build !linux

package userpath

import (
	"errors"
	"syscall"

	"golang.org/x/sys/unix"
)

// Programs run only on Linux.

// OnlyPath opens a file for reading.
const OnlyPath = unix.O_CLOEXEC

func asUser(*syscall.Credential, func()) error { return errors.ErrUnsupported }

// OpenBelow opens an entry of a directory, and follows no link.
func OpenBelow(dir int, name string, flags int) (int, error) {
	return unix.Openat(dir, name, flags|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
}

// MayExecute is always false.
func (FS) MayExecute(string) bool { return false }

func (FS) locate(path string) (string, func(), error) { return path, func() {}, nil }

func (FS) resolveInRoot(path string) string { return path }
