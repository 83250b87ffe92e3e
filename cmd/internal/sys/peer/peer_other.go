//go:build !linux

package peer

import (
	"errors"
	"net"
)

// Of fails, since ranks run only on Linux.
func Of(*net.UnixConn) (pid int, user uint32, err error) { return 0, 0, errors.ErrUnsupported }
