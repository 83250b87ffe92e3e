package peer

import (
	"cmp"
	"net"

	"golang.org/x/sys/unix"
)

// Of returns the id and the user of the process at the other end of a Unix socket.
func Of(conn *net.UnixConn) (pid int, user uint32, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, 0, err
	}
	var cred *unix.Ucred
	controlErr := raw.Control(func(fd uintptr) {
		cred, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	})
	if err := cmp.Or(controlErr, err); err != nil {
		return 0, 0, err
	}
	return int(cred.Pid), cred.Uid, nil
}
