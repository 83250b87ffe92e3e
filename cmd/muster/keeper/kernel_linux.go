package keeper

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// Supported returns an error on systems that cannot run ranks.
func Supported() error { return nil }

// Flags that keep new files from programs.
const (
	socketCloseOnExec  = unix.SOCK_CLOEXEC
	receiveCloseOnExec = unix.MSG_CMSG_CLOEXEC
)

func pipe(fds []int) error { return unix.Pipe2(fds, unix.O_CLOEXEC) }

func memoryFile(name string) (fd int, err error) { return unix.MemfdCreate(name, unix.MFD_CLOEXEC) }

func becomeReaper() error { return unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }

func dieWithParent(attributes *syscall.SysProcAttr) { attributes.Pdeathsig = syscall.SIGKILL }
