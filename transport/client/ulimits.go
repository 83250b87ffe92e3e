//go:build linux || darwin

package client

import (
	"fmt"
	"math"
	"os"
	"os/exec"
	"strings"

	"golang.org/x/sys/unix"

	musterv1 "muster/proto/muster/v1"
)

// OwnUlimits returns the umask and the soft limits that a child of this process would get, for
// WorldSpec.Ulimits.
func OwnUlimits() *musterv1.Ulimits {
	return &musterv1.Ulimits{
		Umask: new(ownUmask()), StackBytes: softLimit(unix.RLIMIT_STACK), OpenFiles: softLimit(unix.RLIMIT_NOFILE),
		CoreBytes: softLimit(unix.RLIMIT_CORE), LockedBytes: softLimit(unix.RLIMIT_MEMLOCK),
	}
}

// ownUmask prefers /proc, since the system call changes the mask for all threads.
func ownUmask() (mask uint32) {
	status, _ := os.ReadFile("/proc/self/status")
	_, text, _ := strings.Cut(string(status), "\nUmask:")
	if _, err := fmt.Sscanf(text, "%o", &mask); err != nil {
		mask = uint32(unix.Umask(0o077))
		unix.Umask(int(mask))
	}
	return mask
}

// softLimit returns nil if the limit is unknown.
func softLimit(resource int) *uint64 {
	var limit unix.Rlimit
	if unix.Getrlimit(resource, &limit) != nil {
		return nil
	}
	if resource == unix.RLIMIT_NOFILE && limit.Cur != limit.Max { // Go has raised it, and restores it only in children
		out, _ := (&exec.Cmd{Path: "/bin/sh", Args: []string{"sh", "-c", "ulimit -Sn"}, Env: []string{}}).Output()
		if _, err := fmt.Sscan(string(out), &limit.Cur); err != nil {
			return nil
		}
	}
	if limit.Cur == unix.RLIM_INFINITY { // macOS has another number for it
		limit.Cur = math.MaxUint64
	}
	return &limit.Cur
}
