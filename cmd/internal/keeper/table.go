package keeper

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// entry is one process of the machine's process table.
type entry struct {
	pid, parent int
	zombie      bool
}

// table reads /proc. It is expensive, so that only the end of a program needs it.
func table() []entry {
	dir, err := os.Open("/proc")
	if err != nil {
		return nil
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(-1)
	var all []entry
	for _, name := range names {
		if e, ok := readEntry(name); ok {
			all = append(all, e)
		}
	}
	return all
}

// readEntry reads the process with a name in /proc.
func readEntry(name string) (e entry, ok bool) {
	pid, err := strconv.Atoi(name)
	if err != nil {
		return e, false
	}
	stat, _ := os.ReadFile("/proc/" + name + "/stat")
	// The name in parentheses may hold anything; state and parent follow the last one.
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) < 2 {
		return e, false
	}
	parent, _ := strconv.Atoi(string(fields[1]))
	return entry{pid: pid, parent: parent, zombie: fields[0][0] == 'Z' || fields[0][0] == 'X'}, true
}

// ownDescendants returns the processes below this one. Where the kernel lists children, it does not
// read the table, which all keepers of a machine would do at the same time. It may miss a process
// while others end.
func ownDescendants() []entry {
	if _, err := os.Stat("/proc/thread-self/children"); err != nil {
		return descendants(os.Getpid())[0]
	}
	all := childrenOf(os.Getpid())
	for next := 0; next < len(all); next++ {
		all = append(all, childrenOf(all[next].pid)...)
	}
	return slices.DeleteFunc(all, func(e entry) bool { return e.zombie })
}

// childrenOf returns the children of all threads of a process.
func childrenOf(pid int) (children []entry) {
	dir := fmt.Sprintf("/proc/%d/task/", pid)
	threads, _ := os.ReadDir(dir)
	for _, thread := range threads {
		names, _ := os.ReadFile(dir + thread.Name() + "/children")
		for name := range strings.FieldsSeq(string(names)) {
			if e, ok := readEntry(name); ok && e.parent == pid {
				children = append(children, e)
			}
		}
	}
	return children
}

// descendants returns the processes below each of some others, parents before their children.
func descendants(of ...int) [][]entry {
	children := map[int][]entry{}
	for _, e := range table() {
		children[e.parent] = append(children[e.parent], e)
	}
	delete(children, 0) // of the kernel; a keeper that has not reported yet has none
	all := make([][]entry, len(of))
	for i, pid := range of {
		all[i] = slices.Clone(children[pid])
		for next := 0; next < len(all[i]); next++ {
			all[i] = append(all[i], children[all[i][next].pid]...)
		}
		all[i] = slices.DeleteFunc(all[i], func(e entry) bool { return e.zombie })
	}
	return all
}

// Processes returns the ids of the processes that came of each program, parents before their
// children. It reads the process table of the machine once, which is expensive.
func Processes(programs []*Program) [][]int {
	keepers := make([]int, len(programs))
	for i, p := range programs {
		keepers[i] = int(p.keeper.Load())
	}
	all := make([][]int, len(programs))
	for i, below := range descendants(keepers...) {
		for _, e := range below {
			all[i] = append(all[i], e.pid)
		}
	}
	return all
}

// killDescendants kills every process below this one, and names those that still run.
func killDescendants() string {
	var left []string
	for _, e := range ownDescendants() {
		if err := unix.Kill(e.pid, unix.SIGKILL); err != nil {
			left = append(left, fmt.Sprintf("process %d: %v", e.pid, err))
		} else {
			left = append(left, fmt.Sprintf("process %d: was killed and has not ended", e.pid))
		}
	}
	return strings.Join(left, ", ")
}

// killMarked kills every process that has a variable in its environment, until none is left. It
// ends what a keeper that was killed has left.
func killMarked(variable string) {
	marked := func(pid int) bool {
		env, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
		return err == nil && bytes.Contains(append([]byte{0}, env...), []byte("\x00"+variable+"\x00"))
	}
	for began := time.Now(); time.Since(began) < killPatience; time.Sleep(5 * time.Millisecond) {
		found := false
		for _, e := range table() {
			if !e.zombie && e.pid != os.Getpid() && marked(e.pid) {
				found = true
				_ = unix.Kill(e.pid, unix.SIGKILL)
			}
		}
		if !found {
			return
		}
	}
}
