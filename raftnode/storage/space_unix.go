//go:build unix

package storage

import (
	"fmt"
	"syscall"
)

// freeBytes returns how many bytes this user may still write to the disk of a directory.
func freeBytes(dir string) (int64, error) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil {
		return 0, fmt.Errorf("free space of %s: %w", dir, err)
	}
	return int64(s.Bavail) * blockBytes(&s), nil
}
