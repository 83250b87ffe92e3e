package sshd

import (
	"encoding/binary"
	"errors"
	"io"

	"golang.org/x/sys/unix"
)

// The types of answers.
const (
	fxpVersion       = 2
	fxpStatus        = 101
	fxpHandle        = 102
	fxpData          = 103
	fxpName          = 104
	fxpAttrs         = 105
	fxpExtendedReply = 201
)

// The codes of a status.
const (
	fxOK               = 0
	fxEOF              = 1
	fxNoSuchFile       = 2
	fxPermissionDenied = 3
	fxFailure          = 4
	fxBadMessage       = 5
	fxUnsupported      = 8
)

// sftpFields reads the fields of a packet. A read past the end returns zero and sets isShort.
type sftpFields struct {
	rest    []byte
	isShort bool
}

func (f *sftpFields) uint32() uint32 {
	if len(f.rest) < 4 {
		f.isShort = true
		return 0
	}
	value := binary.BigEndian.Uint32(f.rest)
	f.rest = f.rest[4:]
	return value
}

func (f *sftpFields) uint64() uint64 { return uint64(f.uint32())<<32 | uint64(f.uint32()) }

func (f *sftpFields) bytes() []byte {
	length := f.uint32()
	if uint64(length) > uint64(len(f.rest)) {
		f.isShort = true
		return nil
	}
	value := f.rest[:length]
	f.rest = f.rest[length:]
	return value
}

// sftpAnswer builds the answer to one request after the other, in the same buffer.
type sftpAnswer struct {
	id     uint32 // of the request
	buffer []byte
}

func (a *sftpAnswer) reset(id uint32) {
	a.id = id
	a.buffer = a.buffer[:0]
}

func (a *sftpAnswer) isEmpty() bool { return len(a.buffer) == 0 }

// begin starts the answer afresh: four bytes for the length, the kind, and the request's id.
func (a *sftpAnswer) begin(kind byte) {
	a.buffer = append(a.buffer[:0], 0, 0, 0, 0, kind)
	a.uint32(a.id)
}

func (a *sftpAnswer) uint32(values ...uint32) {
	for _, value := range values {
		a.buffer = binary.BigEndian.AppendUint32(a.buffer, value)
	}
}

func (a *sftpAnswer) uint64(values ...uint64) {
	for _, value := range values {
		a.buffer = binary.BigEndian.AppendUint64(a.buffer, value)
	}
}

func (a *sftpAnswer) text(values ...string) {
	for _, value := range values {
		a.uint32(uint32(len(value)))
		a.buffer = append(a.buffer, value...)
	}
}

// packet fills in the length, which does not count its own four bytes, and returns the answer.
func (a *sftpAnswer) packet() []byte {
	binary.BigEndian.PutUint32(a.buffer, uint32(len(a.buffer)-4))
	return a.buffer
}

// status replaces the answer with the status for err, which may be nil. It chooses codes as OpenSSH
// does, since sshfs turns them back into errnos.
func (a *sftpAnswer) status(err error) {
	code, message := uint32(fxOK), "Success"
	if err != nil {
		code, message = fxFailure, err.Error()
	}
	if errno, ok := errors.AsType[unix.Errno](err); ok {
		message = errno.Error() // without the path, which can be as long as a packet
		switch errno {
		case unix.ENOENT, unix.ENOTDIR, unix.EBADF, unix.ELOOP:
			code = fxNoSuchFile
		case unix.EPERM, unix.EACCES:
			code = fxPermissionDenied
		case unix.EINVAL, unix.ENAMETOOLONG, unix.EBADMSG:
			code = fxBadMessage
		case unix.ENOSYS:
			code = fxUnsupported
		}
	} else if err == io.EOF {
		code = fxEOF
	}
	a.begin(fxpStatus)
	a.uint32(code)
	a.text(message, "") // the language tag is empty
}
