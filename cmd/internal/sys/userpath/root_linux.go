package userpath

import (
	"cmp"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// locate translates a path in u's container, if any, to a path that this process can open. The
// result is valid until done is called.
func (u FS) locate(path string) (located string, done func(), err error) {
	// A container shares /proc with its host, and openat2 would refuse the links in there.
	if u.root == "" || strings.HasPrefix(path, "/proc/") {
		return path, func() {}, nil
	}
	root, err := retry(func() (int, error) { return unix.Open(u.root, OnlyPath, 0) })
	if err != nil {
		return "", nil, err
	}
	defer unix.Close(root)
	fd, err := retry(func() (int, error) {
		fd, err := unix.Openat2(root, path, &unix.OpenHow{Flags: OnlyPath, Resolve: unix.RESOLVE_IN_ROOT})
		if err == unix.EAGAIN { // some rename on the machine has coincided with a ".."
			err = unix.EINTR // makes retry repeat the call
		}
		return fd, err
	})
	if err != nil {
		return "", nil, err
	}
	return "/proc/self/fd/" + strconv.Itoa(fd), func() { _ = unix.Close(fd) }, nil
}

// resolveInRoot resolves the links of a path inside the container, or returns path after an error.
// The link in /proc/self/fd shows the path as the container sees it.
func (u FS) resolveInRoot(path string) string {
	located, done, err := u.locate(path)
	if err != nil {
		return path
	}
	defer done()
	resolved, _ := os.Readlink(located)
	return cmp.Or(resolved, path)
}
