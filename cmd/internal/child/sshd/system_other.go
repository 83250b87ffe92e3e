//go:build !linux

package sshd

import (
	"errors"
	"net"
)

// PeerOf fails, since ranks run only on Linux.
func PeerOf(*net.UnixConn) (pid int, user uint32, err error) { return 0, 0, errors.ErrUnsupported }

func setModes(int, []byte) {}
