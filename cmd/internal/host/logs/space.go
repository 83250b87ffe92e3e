package logs

import (
	"io/fs"
	"math"
	"syscall"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
)

// leastBound is the space that logs may take of a large disk, however full it is. Freeing so little
// space would not help.
var leastBound = usage{bytes: 64 << 20, files: 10_000}

// defaultBound returns the space that logs may take: a quarter of their file system, and no more
// than they leave free. They may always take leastBound, or a hundredth of the file system if that
// is less. A total of 0 means that the file system has no limit.
func defaultBound(used, free, total usage) usage {
	bound := func(used, free, total, least int64) int64 {
		if total == 0 {
			return math.MaxInt64
		}
		share := min(total/4, used/2+free/2)
		floor := min(total/100, least)
		return max(share, floor)
	}
	return usage{
		bytes: bound(used.bytes, free.bytes, total.bytes, leastBound.bytes),
		files: bound(used.files, free.files, total.files, leastBound.files),
	}
}

// bound returns the space that the logs may take. If urgent, it also tries a write, since the free
// space of a file system does not show a quota.
func (l Store) bound(used usage, urgent bool) usage {
	if l.MaxBytes > 0 {
		return usage{l.MaxBytes, math.MaxInt64}
	}
	free, total := machine.SpaceOf(l.Dir)
	if urgent && machine.IsFull(machine.ProbeDir(l.Dir)) {
		free.Bytes = 0
	}
	return defaultBound(used, usage{free.Bytes, free.Files}, usage{total.Bytes, total.Files})
}

type fileID struct{ device, inode uint64 }

func idOf(info fs.FileInfo) fileID {
	stat := info.Sys().(*syscall.Stat_t)
	return fileID{uint64(stat.Dev), stat.Ino}
}

// filesOfKeepers returns the files that this user's keepers have open. Checking locks is not
// enough: keepers of an older release, perhaps under another agent, do not lock their logs.
func filesOfKeepers() map[fileID]bool {
	open := map[fileID]bool{}
	for _, info := range keeper.WrittenFiles() {
		open[idOf(info)] = true
	}
	return open
}
