package need

import (
	"encoding/binary"
	"fmt"
	"os"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"
)

// DeadMount returns a directory below which each call hangs until the test ends. It is worse than a
// dead NFS server: FUSE has passed the call on, so not even SIGKILL ends the wait.
func DeadMount(t testing.TB) string {
	t.Helper()
	dir, _ := WatchedDeadMount(t)
	return dir
}

// WatchedDeadMount is DeadMount. isCalled reports whether any call hangs there.
func WatchedDeadMount(t testing.TB) (_ string, isCalled func() bool) {
	t.Helper()
	const remedy = "run it as root, with FUSE (%v)"
	device, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		t.Skipf(remedy, err)
	}
	dir, err := os.MkdirTemp("/tmp", "muster-dead-") // other users must reach it
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.Remove(dir) })
	if err := unix.Mount("dead", dir, "fuse", 0, fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0,allow_other", device)); err != nil {
		_ = unix.Close(device)
		t.Skipf(remedy, err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_FORCE|unix.MNT_DETACH) }) // which fails all waiting calls
	var called atomic.Bool
	go answerOnlyInit(device, &called)
	return dir, called.Load
}

// answerOnlyInit speaks the protocol of fuse(4) until the mount ends.
func answerOnlyInit(device int, called *atomic.Bool) {
	defer unix.Close(device)
	const opInit, major, minor = 26, 7, 22
	request, order := make([]byte, 1<<17), binary.NativeEndian
	for {
		if _, err := unix.Read(device, request); err != nil && err != unix.EINTR {
			return
		} else if err == nil && order.Uint32(request[4:]) == opInit {
			answer := make([]byte, 16+24)
			order.PutUint32(answer, uint32(len(answer)))
			copy(answer[8:16], request[8:16])
			order.PutUint32(answer[16:], major)
			order.PutUint32(answer[20:], minor)
			_, _ = unix.Write(device, answer)
		} else if err == nil {
			called.Store(true)
		}
	}
}
