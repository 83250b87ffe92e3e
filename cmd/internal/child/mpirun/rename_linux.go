package mpirun

import (
	"crypto/sha256"
	"fmt"
	"net"
	"os"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// Parts of Open MPI take daemons with the same host name for one node, and other parts do not.
// The MPI processes then overwrite each other's shared memory, or crash in MPI_Comm_split_type. No
// parameter sets the name, so all but one place of a machine get a UTS namespace.

// maxHostName is the limit of Linux, in bytes.
const maxHostName = 64

// hostName decides whether the daemons of a place may have the name of their machine.
type hostName struct {
	lock net.Listener // an abstract socket, which only one place of an attempt can have
}

// substitute returns the host name for the daemons of this place, or "" if they keep the machine's.
// On mpirun's machine, rank 0 keeps the real name. On any other machine, the first place to get the
// lock keeps it.
func (n *hostName) substitute(mpirunHost string) string {
	own, _ := os.Hostname()
	if own != mpirunHost && n.lock == nil {
		master := os.Getenv("MASTER_ADDR") + ":" + os.Getenv("MASTER_PORT") // another cluster may have the same world
		id := sha256.Sum256(fmt.Appendln(nil, own, os.Getenv("MUSTER_WORLD"), attemptOfRank(), master))
		n.lock, _ = net.Listen("unix", fmt.Sprintf("@muster-mpirun-%x", id[:16]))
	}
	if n.lock != nil {
		return ""
	}
	name := fmt.Sprintf("place%s-%s", os.Getenv("NODE_RANK"), own) // Open MPI drops all after the first dot
	return name[:min(len(name), maxHostName)]
}

// startRenamed starts a command through Rename. For a user other than root it adds a user namespace
// with the same ids, which grants the right to set a host name.
func startRenamed(name string, command []string) (pid int, err error) {
	command = append([]string{"/proc/self/exe", "mpirun", "rename", name}, command...)
	uid, gid := os.Geteuid(), os.Getegid()
	if uid == 0 {
		return spawn(command, syscall.SysProcAttr{})
	}
	return spawn(command, syscall.SysProcAttr{
		Cloneflags: unix.CLONE_NEWUSER, AmbientCaps: []uintptr{unix.CAP_SYS_ADMIN},
		UidMappings: []syscall.SysProcIDMap{{ContainerID: uid, HostID: uid, Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: gid, HostID: gid, Size: 1}},
	})
}

// Rename replaces this process with a command that has a host name of its own.
func Rename(name string, command []string) error {
	runtime.LockOSThread() // namespaces and capabilities belong to a thread
	if err := unix.Unshare(unix.CLONE_NEWUTS); err != nil {
		warnOfName(err)
	} else if err := unix.Sethostname([]byte(name)); err != nil {
		warnOfName(err)
	}
	// The command must not inherit the CAP_SYS_ADMIN that startRenamed has granted.
	_ = unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0)
	return syscall.Exec(command[0], command, os.Environ())
}

func warnOfName(err error) {
	fmt.Fprintf(os.Stderr, "muster: warning: Open MPI may crash, since two places of this world have one host name, "+
		"and this one cannot get another (%v): allow user namespaces, or give each machine one place\n", err)
}
