//go:build !linux

package userpath

import (
	"errors"
	"syscall"
)

// Programs run only on Linux.

const onlyPath = 0

func asUser(*syscall.Credential, func()) error { return errors.ErrUnsupported }

func openInside(int, string, int) (int, error) { return 0, errors.ErrUnsupported }

// MayExecute is always false.
func (FS) MayExecute(string) bool { return false }
