//go:build !linux

package machine

import (
	"errors"
	"os"
)

func writeRange(*os.File, int64, int64) error { return errors.ErrUnsupported }

func (*localMachine) Sync(string) error { return errors.ErrUnsupported }

// SpaceOf returns zeros, since the space is unknown.
func SpaceOf(string) (free, total Space) { return free, total }

func birth(int) int64 { return 0 }
