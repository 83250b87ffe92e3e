package sshd

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"golang.org/x/sys/unix"
)

// The SFTP server speaks version 3 (draft-ietf-secsh-filexfer-02) as OpenSSH's sftp-server does,
// with the extensions that the file PROTOCOL of OpenSSH describes.
//
// It completes each request before it reads the next. Clients such as sshfs send writes,
// truncations and renames without waiting, and one file may have several handles and names. So any
// other order would damage files. That rules out github.com/pkg/sftp, which has parallel workers.

const (
	// sftpMaxData is the longest write, and the longest packet that OpenSSH's clients accept.
	sftpMaxData   = 256 << 10
	sftpHeadroom  = 1 << 10 // for the other fields of a packet
	sftpMaxPacket = sftpMaxData + sftpHeadroom
	sftpMaxRead   = sftpMaxData - sftpHeadroom // a longer read gets this much, as from OpenSSH
	sftpMaxFiles  = 1 << 14                    // that a client holds open
)

type sftpServer struct {
	files      map[string]*sftpFile // by handle
	lastHandle uint64
	// A request that succeeds and leaves answer empty gets the status OK.
	answer sftpAnswer
}

func (s *session) runSFTP() (code int, err error) {
	if err := serveSFTP(s.channel, s.channel); err != nil {
		return 1, fmt.Errorf("sftp: %w", err)
	}
	return 0, nil
}

// serveSFTP answers requests until its input ends. Paths are relative to the working directory.
func serveSFTP(in io.Reader, out io.Writer) (err error) {
	s := &sftpServer{files: map[string]*sftpFile{}}
	defer func() {
		for _, file := range s.files {
			_ = file.Close()
		}
	}()
	var packet []byte
	for {
		packet, err = readSFTPPacket(in, packet)
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if _, err := out.Write(s.respond(packet)); err != nil {
			return err
		}
	}
}

// readSFTPPacket returns a packet without its length, and reuses buffer for it.
func readSFTPPacket(in io.Reader, buffer []byte) ([]byte, error) {
	var length uint32
	if err := binary.Read(in, binary.BigEndian, &length); err != nil {
		return nil, err
	}
	const typeAndID = 5
	if length < typeAndID || length > sftpMaxPacket {
		return nil, fmt.Errorf("a packet has %d bytes: only %d to %d are allowed", length, typeAndID, sftpMaxPacket)
	}
	packet := slices.Grow(buffer[:0], int(length))[:length]
	if _, err := io.ReadFull(in, packet); err != nil {
		return nil, fmt.Errorf("a packet is incomplete: %w", err)
	}
	return packet, nil
}

// respond performs a request. The answer is valid until the next call.
func (s *sftpServer) respond(packet []byte) []byte {
	fields := sftpFields{rest: packet[1:]}
	s.answer.reset(fields.uint32())
	operation := sftpOperations[packet[0]]
	if packet[0] == fxpExtended {
		operation = sftpExtensions[string(fields.bytes())]
	}
	request, err := s.parse(&fields, operation)
	if err == nil {
		err = operation.perform(s, request)
	}
	// The runtime's signals interrupt calls on some network file systems.
	for errors.Is(err, unix.EINTR) {
		s.answer.reset(s.answer.id)
		err = operation.perform(s, request)
	}
	if err != nil || s.answer.isEmpty() {
		s.answer.status(err)
	}
	return s.answer.packet()
}
