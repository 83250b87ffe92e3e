package sshd

import (
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

// The flags of a request to open a file.
const (
	fxfRead = 1 << iota
	fxfWrite
	fxfAppend
	fxfCreate
	fxfTruncate
	fxfExclusive
)

// sftpFile is an open file or directory. No request uses its name, which may have changed.
type sftpFile struct {
	*os.File
	fd         int
	appends    bool
	listedDots bool // readdir has returned "." and ".."
}

func (s *sftpServer) open(r sftpRequest) error {
	flags := unix.O_RDONLY
	switch r.number & (fxfRead | fxfWrite) { // number holds the fxf flags
	case fxfWrite:
		flags = unix.O_WRONLY
	case fxfRead | fxfWrite:
		flags = unix.O_RDWR
	}
	systemFlags := map[uint32]int{
		fxfAppend: unix.O_APPEND, fxfCreate: unix.O_CREAT, fxfTruncate: unix.O_TRUNC, fxfExclusive: unix.O_EXCL,
	}
	for bit, flag := range systemFlags {
		if r.number&bit != 0 {
			flags |= flag
		}
	}
	return s.openHandle(r.path, flags, r.attributes.modeOr(0o666))
}

func (s *sftpServer) opendir(r sftpRequest) error {
	return s.openHandle(r.path, unix.O_RDONLY|unix.O_DIRECTORY, 0)
}

// openHandle opens a file, and answers with its handle. Handles are never reused, so a late write
// cannot reach another file.
func (s *sftpServer) openHandle(path string, flags int, mode uint32) error {
	if len(s.files) >= sftpMaxFiles {
		return fmt.Errorf("%d files are open: close some", sftpMaxFiles)
	}
	fd, err := unix.Open(path, flags|unix.O_CLOEXEC|unix.O_NOCTTY, mode)
	if err != nil {
		return err
	}
	s.lastHandle++
	handle := strconv.FormatUint(s.lastHandle, 10)
	s.files[handle] = &sftpFile{File: os.NewFile(uintptr(fd), path), fd: fd, appends: flags&unix.O_APPEND != 0}
	s.answer.begin(fxpHandle)
	s.answer.text(handle)
	return nil
}

func (s *sftpServer) close(r sftpRequest) error {
	delete(s.files, r.handle)
	return r.file.Close()
}

// read reads file data straight into the answer's buffer. After an error it sends no partial data,
// which sshfs would take for the end of the file.
func (s *sftpServer) read(r sftpRequest) error {
	s.answer.begin(fxpData)
	lengthAt := len(s.answer.buffer)
	s.answer.uint32(0) // the length, which is not known yet
	start := len(s.answer.buffer)
	wanted := int(min(r.number, sftpMaxRead)) // number holds the requested length
	buffer := slices.Grow(s.answer.buffer, wanted)
	n, err := r.file.ReadAt(buffer[start:start+wanted], r.offset)
	binary.BigEndian.PutUint32(buffer[lengthAt:], uint32(n))
	s.answer.buffer = buffer[:start+n]
	if err == io.EOF && n > 0 {
		return nil
	}
	return err
}

func (s *sftpServer) write(r sftpRequest) error {
	_, err := r.file.writerAt(r.offset).Write(r.data)
	return err
}

// writerAt writes from an offset on, or at the end of a file that was opened to append.
func (f *sftpFile) writerAt(offset int64) io.Writer {
	if f.appends {
		return f.File
	}
	return io.NewOffsetWriter(f.File, offset)
}

func (s *sftpServer) fsync(r sftpRequest) error { return r.file.Sync() }
