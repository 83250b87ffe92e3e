package keeper

import (
	"fmt"
	"os"
	"runtime"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// asUser calls f with the rights of a user, or of this process if user is nil. So root reveals
// nothing on the user's behalf, and reaches files on NFS servers that distrust root. f must not
// start goroutines or processes.
//
// Only this thread changes, and only its effective ids. So the user cannot signal or trace it.
func asUser(user *syscall.Credential, f func()) error {
	if user == nil {
		f()
		return nil
	}
	groups, err := unix.Getgroups()
	if err != nil {
		return fmt.Errorf("read the groups of this process: %w", err)
	}
	uid, gid := os.Geteuid(), os.Getegid()
	theirs := make([]int, len(user.Groups))
	for i, group := range user.Groups {
		theirs[i] = int(group)
	}
	if isDumpable() {
		defer func() { _ = unix.Prctl(unix.PR_SET_DUMPABLE, 1, 0, 0, 0) }()
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	// Each step that has succeeded is undone, in reverse order.
	if err := unix.Setgroups(theirs); err != nil { // unlike that of package syscall, for one thread
		return fmt.Errorf("take the groups of user %d: %w", user.Uid, err)
	}
	defer func() { mustReturn(unix.Setgroups(groups)) }()
	if err := setEffective(unix.SYS_SETRESGID, int(user.Gid)); err != nil {
		return fmt.Errorf("take the group of user %d: %w", user.Uid, err)
	}
	defer func() { mustReturn(setEffective(unix.SYS_SETRESGID, gid)) }()
	if err := setEffective(unix.SYS_SETRESUID, int(user.Uid)); err != nil {
		return fmt.Errorf("become user %d: %w", user.Uid, err)
	}
	defer func() { mustReturn(setEffective(unix.SYS_SETRESUID, uid)) }()
	f()
	return nil
}

// isDumpable reports whether the process was dumpable before its first change of user, which clears
// that flag. Without it, an agent needs CAP_SYS_PTRACE to find a keeper.
var isDumpable = sync.OnceValue(func() bool {
	flag, _ := unix.PrctlRetInt(unix.PR_GET_DUMPABLE, 0, 0, 0, 0)
	return flag == 1
})

// setEffective sets the effective user or group of this thread. The wrappers of the libraries
// change all threads.
func setEffective(call uintptr, id int) error {
	const unchanged = ^uintptr(0)
	if _, _, errno := unix.RawSyscall(call, unchanged, uintptr(id), unchanged); errno != 0 {
		return errno
	}
	return nil
}

// mustReturn ends the process if a thread would keep the rights of another user.
func mustReturn(err error) {
	if err != nil {
		panic(fmt.Sprintf("return to the user of this process: %v", err))
	}
}

// mayExecute reports whether the effective user may run a file, or enter a directory. Before Linux
// 5.8, only the real user can ask. Mode bits would miss an ACL, so the start decides then.
func mayExecute(path string) bool {
	err := unix.Faccessat2(unix.AT_FDCWD, path, unix.X_OK, unix.AT_EACCESS)
	if err == unix.ENOSYS || err == unix.EPERM { // the latter from a seccomp filter
		err = unix.Access(path, unix.X_OK)
	}
	return err == nil
}
