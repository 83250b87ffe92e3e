package proc

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
)

// OwnDescendants returns the processes below this one. Where the kernel lists children, it does not
// read the table, which all keepers of a machine would do at the same time. It may miss a process
// while others end.
func OwnDescendants() []Entry { return DescendantsOfChildren(func(int) bool { return true }) }

// DescendantsOfChildren returns the selected children of this process, and their descendants.
func DescendantsOfChildren(selects func(child int) bool) []Entry {
	if _, err := os.Stat("/proc/thread-self/children"); err != nil { // this kernel does not list children
		omitted := map[int]bool{}
		return slices.DeleteFunc(Descendants(os.Getpid())[0], func(e Entry) bool {
			isChild := e.Parent == os.Getpid()
			omitted[e.PID] = omitted[e.Parent] || (isChild && !selects(e.PID))
			return omitted[e.PID]
		})
	}
	all := slices.DeleteFunc(ChildrenOf(os.Getpid()), func(e Entry) bool { return !selects(e.PID) })
	for next := 0; next < len(all); next++ {
		all = append(all, ChildrenOf(all[next].PID)...)
	}
	return slices.DeleteFunc(all, func(e Entry) bool { return e.Zombie })
}

// ChildrenOf returns the children of all threads of a process.
func ChildrenOf(pid int) (children []Entry) {
	dir := fmt.Sprintf("/proc/%d/task/", pid)
	threads, _ := os.ReadDir(dir)
	for _, thread := range threads {
		names, _ := os.ReadFile(dir + thread.Name() + "/children")
		for name := range strings.FieldsSeq(string(names)) {
			if e, ok := ReadEntry(name); ok && e.Parent == pid {
				children = append(children, e)
			}
		}
	}
	return children
}

// Descendants returns the live processes below each given process, parents before their children.
func Descendants(of ...int) [][]Entry {
	children := map[int][]Entry{}
	for _, e := range processTable.get(Table) { // concurrent callers share one reading
		children[e.Parent] = append(children[e.Parent], e)
	}
	delete(children, 0) // callers pass 0 for a keeper whose id is unknown, and must not get init
	all := make([][]Entry, len(of))
	for i, pid := range of {
		all[i] = slices.Clone(children[pid])
		for next := 0; next < len(all[i]); next++ {
			all[i] = append(all[i], children[all[i][next].PID]...)
		}
		all[i] = slices.DeleteFunc(all[i], func(e Entry) bool { return e.Zombie })
	}
	return all
}

// Lineage returns a process, its parent, and so on.
func Lineage(pid int) (all []Entry) {
	const tries = 8
	for range tries {
		// If an ancestor ends during the walk, its child gets another parent.
		all = walkUp(pid)
		if len(all) == 0 || all[len(all)-1].Parent == 0 {
			break
		}
	}
	return all
}

// walkUp is one attempt at Lineage. It stops early at a process that it cannot read.
func walkUp(pid int) (all []Entry) {
	for {
		e, ok := ReadEntry(strconv.Itoa(pid))
		if !ok {
			return all
		}
		all = append(all, e)
		pid = e.Parent
	}
}

// IsDescendant reports whether a process is below this one.
func IsDescendant(pid int) bool {
	return slices.ContainsFunc(Lineage(pid), func(e Entry) bool { return e.Parent == os.Getpid() })
}
