package sshd

import (
	"errors"
	"io"
	"math"
	"os"

	"golang.org/x/sys/unix"
)

// sftpCopy has the arguments of copy-data that follow the handle and the offset of its source.
type sftpCopy struct {
	length int64 // 0 copies up to the end of the source
	to     *sftpFile
	offset int64
}

// copyData copies between two open files, for the command cp of sftp. If the source is shorter than
// the requested length, it copies what there is, and answers with the status EOF.
func (s *sftpServer) copyData(r sftpRequest) error {
	if min(r.offset, r.copy.length, r.copy.offset) < 0 {
		return unix.EINVAL
	}
	if err := checkCopyEnds(r.file, r.copy.to); err != nil {
		return err
	}
	from := io.NewSectionReader(r.file, r.offset, math.MaxInt64-r.offset)
	to := r.copy.to.writerAt(r.copy.offset)
	if r.copy.length == 0 {
		_, err := io.Copy(to, from)
		return err
	}
	_, err := io.CopyN(to, from, r.copy.length)
	return err
}

// checkCopyEnds refuses a copy that could go on until the disk is full, since no client can
// interrupt it. A device may have no end, nor has a file that grows by its own copy.
func checkCopyEnds(from, to *sftpFile) error {
	source, err := from.Stat()
	if err != nil {
		return err
	}
	target, err := to.Stat()
	if err != nil {
		return err
	}
	if !source.Mode().IsRegular() {
		return errors.New("only a regular file can be copied")
	}
	if os.SameFile(source, target) {
		return errors.New("a file cannot be copied into itself")
	}
	return nil
}
