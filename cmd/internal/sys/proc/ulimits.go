package proc

import (
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// Ulimits are the umask and the soft limits of a program's submitter. A nil field means the
// agent's.
type Ulimits struct {
	Umask                                         *uint32
	StackBytes, OpenFiles, CoreBytes, LockedBytes *uint64
}

// regainFileLimit restores the limit on open files that this process has inherited. Go raises the
// limit at startup, and hides the former value. syscall.Exec restores it, even if the exec fails.
var regainFileLimit = sync.OnceFunc(func() { _ = syscall.Exec("", nil, nil) })

// Lend gives a keeper these values until restore is called, so that a child inherits them. The
// kernel lays out the stack during exec, so a later prlimit would not do. u may be nil.
func (u *Ulimits) Lend() (restore func()) {
	if u == nil {
		return func() {}
	}
	regainFileLimit()
	return u.set()
}

// LendKeepingFileLimit is like Lend, but keeps the limit on open files that Go has raised, and lets
// children inherit it. A batch node needs that many files. u may be nil.
func (u *Ulimits) LendKeepingFileLimit() (restore func()) {
	if u == nil {
		return func() {}
	}
	var own syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &own) == nil {
		_ = syscall.Setrlimit(syscall.RLIMIT_NOFILE, &own) // else Go would lower it in each child
	}
	return u.set()
}

// set applies the values to this process until restore is called.
func (u *Ulimits) set() (restore func()) {
	var undo []func()
	if u.Umask != nil {
		own := unix.Umask(int(*u.Umask))
		undo = append(undo, func() { unix.Umask(own) })
	}
	wanted := map[int]*uint64{
		unix.RLIMIT_STACK: u.StackBytes, unix.RLIMIT_NOFILE: u.OpenFiles,
		unix.RLIMIT_CORE: u.CoreBytes, unix.RLIMIT_MEMLOCK: u.LockedBytes,
	}
	for resource, soft := range wanted {
		var own unix.Rlimit
		if soft == nil || unix.Getrlimit(resource, &own) != nil {
			continue
		}
		// The small limits of a laptop or a login node must not replace those that RDMA and NCCL need.
		mayLower := resource == unix.RLIMIT_CORE
		if *soft > own.Cur || mayLower {
			_ = unix.Setrlimit(resource, &unix.Rlimit{Cur: min(*soft, own.Max), Max: own.Max}) // it needs no privilege
			undo = append(undo, func() { _ = unix.Setrlimit(resource, &own) })
		}
	}
	return func() {
		for _, step := range undo {
			step()
		}
	}
}
