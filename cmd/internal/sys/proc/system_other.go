//go:build !linux

package proc

import (
	"errors"
	"runtime"
)

// Supported returns an error on systems that cannot run ranks.
func Supported() error {
	return errors.New("cannot run ranks on " + runtime.GOOS + ": they need Linux; use 'muster world create' with a cluster that has Linux hosts")
}

// BecomeReaper fails, since it needs Linux.
func BecomeReaper() error { return Supported() }
