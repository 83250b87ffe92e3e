package loginsocket

import (
	"os"
	"syscall"
)

// imageSign exists only in the container of a job.
const imageSign = "/.muster"

// belongsToRoot reports whether root owns a file.
//
// A job's container maps only the job's user. It shows all other owners as one id, which is also
// that of /proc. So the agent checks the owner instead, before it mounts Dir there.
func belongsToRoot(file os.FileInfo) bool {
	if ownerOf(file) == 0 {
		return true
	}
	if _, err := os.Lstat(imageSign); err != nil {
		return false
	}
	proc, err := os.Stat("/proc")
	return err == nil && ownerOf(file) == ownerOf(proc)
}

func ownerOf(file os.FileInfo) uint32 { return file.Sys().(*syscall.Stat_t).Uid }
