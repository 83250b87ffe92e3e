package keeper

import (
	"fmt"
	"os"
	"strconv"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/cgroupfs"
)

// bequeath gives the keeper the tag and the oom_score_adj of a rank until restore is called, so
// that a program inherits them from its first instruction. The tag is stored as RLIMIT_LOCKS, which
// Linux ignores. If the machine refuses either setting, the program runs without it.
func bequeath(tag uint64, reservesMemory bool) (restore func()) {
	var locks unix.Rlimit
	tagged := unix.Getrlimit(unix.RLIMIT_LOCKS, &locks) == nil &&
		unix.Setrlimit(unix.RLIMIT_LOCKS, &unix.Rlimit{Cur: tag, Max: locks.Max}) == nil
	own, known := oomScore()
	if known && reservesMemory {
		setOOMScore(rankScore(own))
	} else if known {
		setOOMScore(highestScore)
	}
	return func() {
		if known {
			setOOMScore(own) // a return to the earlier value needs no privilege
		}
		if tagged {
			_ = unix.Setrlimit(unix.RLIMIT_LOCKS, &locks)
		}
	}
}

// bequeathTo gives the tag and the keeper's present oom_score_adj to a process that was parked.
// Call it before the restore of bequeath.
func bequeathTo(pid int, tag uint64) {
	var locks unix.Rlimit
	if unix.Prlimit(pid, unix.RLIMIT_LOCKS, nil, &locks) == nil {
		_ = unix.Prlimit(pid, unix.RLIMIT_LOCKS, &unix.Rlimit{Cur: tag, Max: locks.Max}, nil)
	}
	if own, known := oomScore(); known {
		_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte(strconv.Itoa(own)), 0)
	}
}

// ownNice returns the nice value of this thread, and whether the thread may lower nice values. That
// needs a privilege, so ownNice tests it by lowering its own value for a moment.
func ownNice() (nice int, reversible bool) {
	inverted, err := unix.Getpriority(unix.PRIO_PROCESS, 0)
	nice = 20 - inverted // the system call avoids negative results, see getpriority(2)
	if err != nil || unix.Setpriority(unix.PRIO_PROCESS, 0, nice-1) != nil {
		return nice, false
	}
	return nice, unix.Setpriority(unix.PRIO_PROCESS, 0, nice) == nil
}

func setOOMScore(score int) { _ = cgroupfs.Write(ownProcDir, oomScoreFile, strconv.Itoa(score)) }

// heritage has the settings that a program inherits from the thread that starts it, and that any
// process of the keeper's user can change, as with renice, taskset, chrt, ionice or prlimit. Most
// such changes cannot be undone without a privilege, so a changed keeper takes no other program.
type heritage struct {
	priority, oomScore int
	policy, ioPriority uintptr
	processors         unix.CPUSet
	limits             [unix.RLIMIT_RTTIME + 1]unix.Rlimit
}

// readHeritage returns the settings of this thread. A setting that cannot be read never differs.
func readHeritage() (h heritage) {
	const thisThread, ioprioWhoProcess = 0, 1
	h.priority, _ = unix.Getpriority(unix.PRIO_PROCESS, thisThread)
	h.oomScore, _ = oomScore()
	h.policy, _, _ = unix.RawSyscall(unix.SYS_SCHED_GETSCHEDULER, thisThread, 0, 0)
	h.ioPriority, _, _ = unix.RawSyscall(unix.SYS_IOPRIO_GET, ioprioWhoProcess, thisThread, 0)
	_ = unix.SchedGetaffinity(thisThread, &h.processors)
	for resource := range h.limits {
		_ = unix.Getrlimit(resource, &h.limits[resource])
	}
	return h
}
