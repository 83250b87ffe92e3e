package sshd

import (
	"errors"
	"maps"
	"slices"

	"golang.org/x/sys/unix"
)

// The types of requests.
const (
	fxpInit = iota + 1
	_
	fxpOpen
	fxpClose
	fxpRead
	fxpWrite
	fxpLstat
	fxpFstat
	fxpSetstat
	fxpFsetstat
	fxpOpendir
	fxpReaddir
	fxpRemove
	fxpMkdir
	fxpRmdir
	fxpRealpath
	fxpStat
	fxpRename
	fxpReadlink
	fxpSymlink
	fxpExtended = 200
)

// sftpRequest has the arguments of any operation.
type sftpRequest struct {
	handle        string
	file          *sftpFile // of the handle
	path, newPath string
	offset        int64
	number        uint32 // the flags of an open, or the length of a read
	data          []byte
	copy          sftpCopy
	attributes    sftpAttributes
}

// sftpArguments is a set of those arguments. A packet has them in the order of their bits.
type sftpArguments int

const (
	withHandle sftpArguments = 1 << iota
	withPath
	withNewPath
	withOffset
	withNumber
	withData
	withCopy
	withAttributes
)

type sftpOperation struct {
	arguments sftpArguments
	perform   func(*sftpServer, sftpRequest) error
}

var sftpOperations = map[byte]sftpOperation{
	fxpInit:     {0, (*sftpServer).version},
	fxpOpen:     {withPath | withNumber | withAttributes, (*sftpServer).open},
	fxpClose:    {withHandle, (*sftpServer).close},
	fxpRead:     {withHandle | withOffset | withNumber, (*sftpServer).read},
	fxpWrite:    {withHandle | withOffset | withData, (*sftpServer).write},
	fxpLstat:    {withPath, (*sftpServer).lstat},
	fxpFstat:    {withHandle, (*sftpServer).fstat},
	fxpSetstat:  {withPath | withAttributes, (*sftpServer).setstat},
	fxpFsetstat: {withHandle | withAttributes, (*sftpServer).fsetstat},
	fxpOpendir:  {withPath, (*sftpServer).opendir},
	fxpReaddir:  {withHandle, (*sftpServer).readdir},
	fxpRemove:   {withPath, (*sftpServer).remove},
	fxpMkdir:    {withPath | withAttributes, (*sftpServer).mkdir},
	fxpRmdir:    {withPath, (*sftpServer).rmdir},
	fxpRealpath: {withPath, (*sftpServer).realpath},
	fxpStat:     {withPath, (*sftpServer).stat},
	fxpRename:   {withPath | withNewPath, (*sftpServer).rename},
	fxpReadlink: {withPath, (*sftpServer).readlink},
	fxpSymlink:  {withPath | withNewPath, (*sftpServer).symlink},
}

var sftpExtensions = map[string]sftpOperation{
	"copy-data":                {withHandle | withOffset | withCopy, (*sftpServer).copyData},
	"expand-path@openssh.com":  {withPath, (*sftpServer).expandPath},
	"fsync@openssh.com":        {withHandle, (*sftpServer).fsync},
	"hardlink@openssh.com":     {withPath | withNewPath, (*sftpServer).hardlink},
	"limits@openssh.com":       {0, (*sftpServer).limits},
	"lsetstat@openssh.com":     {withPath | withAttributes, (*sftpServer).lsetstat},
	"posix-rename@openssh.com": {withPath | withNewPath, (*sftpServer).posixRename},
	"statvfs@openssh.com":      {withPath, (*sftpServer).statvfs},
}

// parse reads all arguments first, so that a malformed request has no effect.
func (s *sftpServer) parse(fields *sftpFields, operation sftpOperation) (r sftpRequest, err error) {
	has := func(argument sftpArguments) bool { return operation.arguments&argument != 0 }
	if has(withHandle) {
		r.handle = string(fields.bytes())
		r.file = s.files[r.handle]
	}
	if has(withPath) {
		r.path = string(fields.bytes())
	}
	if has(withNewPath) {
		r.newPath = string(fields.bytes())
	}
	if has(withOffset) {
		r.offset = int64(fields.uint64())
	}
	if has(withNumber) {
		r.number = fields.uint32()
	}
	if has(withData) {
		r.data = fields.bytes()
	}
	if has(withCopy) {
		r.copy.length = int64(fields.uint64())
		r.copy.to = s.files[string(fields.bytes())]
		r.copy.offset = int64(fields.uint64())
	}
	if has(withAttributes) {
		r.attributes = fields.attributes()
	}
	switch {
	case fields.isShort:
		return r, unix.EBADMSG
	case operation.perform == nil:
		return r, unix.ENOSYS
	case has(withHandle) && r.file == nil, has(withCopy) && r.copy.to == nil:
		return r, errors.New("the handle is not open")
	}
	return r, nil
}

func (s *sftpServer) version(sftpRequest) error {
	s.answer.id = 3 // this answer has the version in the place of an ID
	s.answer.begin(fxpVersion)
	for _, name := range slices.Sorted(maps.Keys(sftpExtensions)) {
		revision := "1"
		if name == "statvfs@openssh.com" {
			revision = "2"
		}
		s.answer.text(name, revision)
	}
	return nil
}

// limits answers with the maximum packet, read, write and number of open files. This lets scp and
// sftp use long packets. They reject packets beyond sftpMaxData, so the data must leave headroom.
func (s *sftpServer) limits(sftpRequest) error {
	const readOrWrite = sftpMaxRead
	s.answer.begin(fxpExtendedReply)
	s.answer.uint64(sftpMaxData, readOrWrite, readOrWrite, sftpMaxFiles)
	return nil
}
