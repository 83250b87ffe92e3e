package sshd

import "golang.org/x/sys/unix"

func renameExclusively(from, to string) error {
	return unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, unix.RENAME_NOREPLACE)
}

// statvfs answers with the fields of statvfs(3), in their order.
func (s *sftpServer) statvfs(r sftpRequest) error {
	var fs unix.Statfs_t
	err := unix.Statfs(r.path, &fs)
	id := uint64(uint32(fs.Fsid.Val[1]))<<32 | uint64(uint32(fs.Fsid.Val[0]))
	s.answer.begin(fxpExtendedReply)
	s.answer.uint64(uint64(fs.Bsize), uint64(fs.Frsize), fs.Blocks, fs.Bfree, fs.Bavail)
	s.answer.uint64(fs.Files, fs.Ffree, fs.Ffree) // Linux has no separate f_favail
	s.answer.uint64(id, uint64(fs.Flags&(unix.ST_RDONLY|unix.ST_NOSUID)), uint64(fs.Namelen))
	return err
}
