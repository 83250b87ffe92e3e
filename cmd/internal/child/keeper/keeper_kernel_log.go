package keeper

import (
	"errors"
	"io"
	"math"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// kernelLog is the descriptor of /dev/kmsg. It is -1 without the right to read that, as in most
// containers. Then the log seems empty.
type kernelLog int

func openKernelLog() kernelLog {
	fd, err := unix.Open("/dev/kmsg", unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1
	}
	return kernelLog(fd)
}

// skip moves past all records.
func (l kernelLog) skip() { _, _ = unix.Seek(int(l), 0, io.SeekEnd) }

// victim is a process that the kernel has killed for want of memory.
type victim struct {
	pid     int  // see hasMachinePids
	score   int  // its oom_score_adj; math.MaxInt if the kernel does not log it
	machine bool // the whole machine was short of memory, and not a control group
}

// victims returns the latest victims since skip. The kernel logs a victim before the victim exits.
func (l kernelLog) victims() (all []victim) {
	const most = 1 << 10
	record := make([]byte, 8<<10) // each read returns one record, and fails if it does not fit
	for {
		n, err := unix.Read(int(l), record)
		if errors.Is(err, unix.EPIPE) || errors.Is(err, unix.EINTR) { // EPIPE: the oldest were overwritten
			continue
		}
		if n <= 0 {
			return all
		}
		if v, ok := parseVictim(string(record[:n])); ok {
			all = append(all[max(len(all)-most, 0):], v)
		}
	}
}

// parseVictim reads a record such as "3,801,9104,-;Out of memory: Killed process 7 (tail) …".
func parseVictim(record string) (v victim, ok bool) {
	header, message, _ := strings.Cut(record, ";")
	cause, rest, found := strings.Cut(message, "Killed process ")
	// The kernel logs it as an error, with priority 3. Records of programs have greater numbers.
	if !found || !strings.HasPrefix(header, "3,") {
		return v, false
	}
	pid, _, _ := strings.Cut(rest, " ")
	v = victim{score: math.MaxInt, machine: strings.HasPrefix(cause, "Out of memory")}
	if _, score, found := strings.Cut(rest, " oom_score_adj:"); found {
		v.score, _ = strconv.Atoi(strings.TrimSpace(score))
	}
	v.pid, _ = strconv.Atoi(pid)
	return v, v.pid > 0
}

// shortage describes which memory has run out: the machine's, or a control group's. It names the
// limit of the given group if memoryLimit finds one.
func (v victim) shortage(group string) string {
	if v.machine {
		return machineIsFull
	}
	if _, isLimited := leastLimit(group); isLimited {
		return memoryLimit(group)
	}
	return groupIsFull
}

// hasMachinePids reports whether processes have the same ids here as in the kernel's log.
func hasMachinePids() bool {
	namespace, _ := os.Readlink("/proc/self/ns/pid")
	return namespace == "pid:[4026531836]" // PROC_PID_INIT_INO
}
