//go:build !linux

package rig

import (
	"errors"
	"time"
)

// WatchExits needs Linux.
func WatchExits(string) (last func() time.Time, err error) { return nil, errors.ErrUnsupported }
