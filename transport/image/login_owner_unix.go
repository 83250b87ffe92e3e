//go:build unix

package image

import (
	"io/fs"
	"os"
	"syscall"
)

func isOfUserOrRoot(info fs.FileInfo) bool {
	owner := int(info.Sys().(*syscall.Stat_t).Uid)
	return owner == os.Geteuid() || owner == 0
}
