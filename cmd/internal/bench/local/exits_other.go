//go:build !linux

package local

import (
	"errors"
	"time"
)

// WatchExits needs Linux.
func WatchExits(string) (last func() time.Time, err error) { return nil, errors.ErrUnsupported }
