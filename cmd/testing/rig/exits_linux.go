package rig

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// WatchExits observes the processes that run an executable. The returned function ends that, and
// returns the time of the last exit, at which the kernel closed the file.
func WatchExits(executable string) (last func() time.Time, err error) {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return nil, os.NewSyscallError("inotify_init1", err)
	}
	events := os.NewFile(uintptr(fd), "inotify")
	if _, err := unix.InotifyAddWatch(fd, executable, unix.IN_CLOSE_NOWRITE); err != nil {
		_ = events.Close()
		return nil, os.NewSyscallError("inotify_add_watch", err)
	}
	result := make(chan time.Time, 1)
	go func() {
		var at time.Time
		for buffer := make([]byte, 4096); ; at = time.Now() {
			if _, err := events.Read(buffer); err != nil {
				result <- at
				return
			}
		}
	}()
	return func() time.Time {
		_ = events.Close()
		return <-result
	}, nil
}
