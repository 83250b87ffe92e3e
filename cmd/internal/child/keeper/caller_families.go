package keeper

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"

	"muster/cmd/internal/sys/proc"
)

// A keeper adopts the orphans of its program, so all processes of a program stay below the keeper.
// Any agent of the machine can thus find the owner of a process, even without control groups. A
// program may start keepers itself, or pose as a keeper, so only the topmost keeper counts.

// Family is a keeper with the processes below it.
type Family struct {
	Keeper int
	// IsOwn means that this process has started the keeper.
	IsOwn bool
	// Processes is set only by Families.
	Processes []int
}

// FamilyOf returns the family of a process, or false if it has none. It ignores the keepers above
// this process, since an agent may itself run in a job.
func FamilyOf(pid int) (f Family, ok bool) {
	own := proc.Lineage(os.Getpid())
	for _, e := range proc.Lineage(pid) {
		if slices.ContainsFunc(own, func(above proc.Entry) bool { return above.PID == e.PID }) {
			break
		}
		if isKeeper(e.PID) {
			f = Family{Keeper: e.PID, IsOwn: e.Parent == os.Getpid()}
		}
	}
	return f, f.Keeper != 0
}

// IsParentOf reports whether a process is a child of the program's keeper.
func (p *Program) IsParentOf(pid int) bool {
	e, exists := proc.ReadEntry(strconv.Itoa(pid))
	return exists && e.Parent != 0 && e.Parent == int(p.keeper.Load())
}

// Families returns all families of the machine. It reads the process table, which is expensive.
func Families() (all []Family) {
	var keepers []int
	processes, _ := os.ReadDir("/proc")
	for _, process := range processes {
		pid, err := strconv.Atoi(process.Name())
		if err != nil || !isKeeper(pid) {
			continue
		}
		if f, _ := FamilyOf(pid); f.Keeper == pid {
			all = append(all, f)
			keepers = append(keepers, pid)
		}
	}
	for i, below := range proc.Descendants(keepers...) {
		for _, e := range below {
			all[i].Processes = append(all[i].Processes, e.PID)
		}
	}
	return all
}

func isKeeper(pid int) bool {
	return strings.HasPrefix(string(proc.StatusOf(pid)), "Name:\trank-keeper\n")
}

// Claim returns the keeper's Spec.Claim. It is empty if the keeper runs as another user.
func (f Family) Claim() string {
	if !isOwnKeeper(f.Keeper) { // anyone can take the name of a keeper
		return ""
	}
	for link, target := range openFiles(f.Keeper) {
		if target == "/memfd:"+ownerFileName+removedSuffix {
			return readOwner(link)
		}
	}
	return ""
}

// Sockets returns the inodes of the sockets that the processes have open. hidden has the users of
// the processes whose files this process may not list.
func (f Family) Sockets() (inodes map[uint64]bool, hidden []uint32) {
	inodes = map[uint64]bool{}
	for _, pid := range f.Processes {
		if addSockets(inodes, pid) {
			continue
		}
		var user uint32
		if _, err := fmt.Sscan(proc.StatusOf(pid).Field("Uid"), &user); err == nil { // else it has ended
			hidden = append(hidden, user)
		}
	}
	return inodes, hidden
}

// addSockets adds the sockets of a process to inodes, and reports whether listing them was allowed.
// It follows no link, since a file of the process may be on a dead mount.
func addSockets(inodes map[uint64]bool, pid int) (allowed bool) {
	dir := fmt.Sprintf("/proc/%d/fd/", pid)
	links, err := os.ReadDir(dir)
	for _, link := range links {
		target, err := os.Readlink(dir + link.Name())
		if errors.Is(err, fs.ErrPermission) {
			return false
		}
		if number, ok := strings.CutPrefix(target, "socket:["); ok {
			inode, _ := strconv.ParseUint(strings.TrimSuffix(number, "]"), 10, 64)
			inodes[inode] = true
		}
	}
	return !errors.Is(err, fs.ErrPermission)
}
