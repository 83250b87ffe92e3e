package sshd

import (
	"cmp"
	"os"

	"golang.org/x/sys/unix"
)

// These flags say which attributes a packet has.
const (
	fxAttrSize = 1 << iota
	fxAttrOwner
	fxAttrMode
	fxAttrTimes
)

type sftpAttributes struct {
	flags    uint32
	size     int64
	uid, gid int
	mode     uint32
	times    []unix.Timeval // of the last access and the last change
}

func (a sftpAttributes) has(flag uint32) bool { return a.flags&flag != 0 }

func (a sftpAttributes) modeOr(fallback uint32) uint32 {
	if a.has(fxAttrMode) {
		return a.mode
	}
	return fallback
}

// attributes reads file attributes. Extended attributes come last in a packet, and are left unread.
func (f *sftpFields) attributes() sftpAttributes {
	a := sftpAttributes{flags: f.uint32()}
	if a.has(fxAttrSize) {
		a.size = int64(f.uint64())
	}
	if a.has(fxAttrOwner) {
		a.uid, a.gid = int(f.uint32()), int(f.uint32())
	}
	if a.has(fxAttrMode) {
		a.mode = f.uint32() & 0o7777
	}
	if a.has(fxAttrTimes) {
		a.times = []unix.Timeval{{Sec: int64(f.uint32())}, {Sec: int64(f.uint32())}}
	}
	return a
}

func (a *sftpAnswer) attributes(stat *unix.Stat_t) {
	a.uint32(fxAttrSize | fxAttrOwner | fxAttrMode | fxAttrTimes)
	a.uint64(uint64(stat.Size))
	a.uint32(stat.Uid, stat.Gid, uint32(stat.Mode), uint32(stat.Atim.Sec), uint32(stat.Mtim.Sec))
}

func (s *sftpServer) stat(r sftpRequest) error  { return answerStat(&s.answer, unix.Stat, r.path) }
func (s *sftpServer) lstat(r sftpRequest) error { return answerStat(&s.answer, unix.Lstat, r.path) }
func (s *sftpServer) fstat(r sftpRequest) error { return answerStat(&s.answer, unix.Fstat, r.file.fd) }

// answerStat answers with a file's attributes. After an error, respond replaces that answer.
func answerStat[File any](a *sftpAnswer, get func(File, *unix.Stat_t) error, file File) error {
	var stat unix.Stat_t
	err := get(file, &stat)
	a.begin(fxpAttrs)
	a.attributes(&stat)
	return err
}

func (s *sftpServer) setstat(r sftpRequest) error {
	return setAttributes(r.path, r.attributes, unix.Truncate, unix.Chmod, unix.Utimes, unix.Chown)
}

func (s *sftpServer) fsetstat(r sftpRequest) error {
	return setAttributes(r.file.fd, r.attributes, unix.Ftruncate, unix.Fchmod, unix.Futimes, unix.Fchown)
}

// lsetstat sets attributes without following a symbolic link. It refuses to change the size.
func (s *sftpServer) lsetstat(r sftpRequest) error {
	if r.attributes.has(fxAttrSize) {
		return unix.EINVAL
	}
	chmod := func(path string, mode uint32) error {
		if _, err := os.Readlink(path); err == nil {
			return unix.EOPNOTSUPP // a link has no mode of its own
		}
		return unix.Chmod(path, mode)
	}
	return setAttributes(r.path, r.attributes, nil, chmod, unix.Lutimes, unix.Lchown)
}

// setAttributes tries every change, in OpenSSH's order, and returns the last error. The file is a
// path or a descriptor.
func setAttributes[File any](file File, a sftpAttributes,
	truncate func(File, int64) error,
	chmod func(File, uint32) error,
	utimes func(File, []unix.Timeval) error,
	chown func(File, int, int) error,
) (err error) {
	if a.has(fxAttrSize) {
		err = truncate(file, a.size)
	}
	if a.has(fxAttrMode) {
		err = cmp.Or(chmod(file, a.mode), err)
	}
	if a.has(fxAttrTimes) {
		err = cmp.Or(utimes(file, a.times), err)
	}
	if a.has(fxAttrOwner) {
		err = cmp.Or(chown(file, a.uid, a.gid), err)
	}
	return err
}
