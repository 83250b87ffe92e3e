package agent

import "golang.org/x/sys/unix"

// spaceOf returns the space on the file system of a directory; zeros if it is unknown.
func spaceOf(dir string) (free, total usage) {
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) != nil {
		return free, total
	}
	const most = 1 << 62 // some file systems report the greatest number
	block := max(uint64(fs.Frsize), 1)
	of := func(blocks, files uint64) usage {
		return usage{int64(min(blocks, most/block) * block), int64(min(files, most))}
	}
	return of(fs.Bavail, fs.Ffree), of(fs.Blocks, fs.Files)
}
