package sshd

import (
	"encoding/binary"
	"io"
	"time"

	"golang.org/x/crypto/ssh"
)

// refusalTimeout is how long a client has to read its refusal.
const refusalTimeout = 2 * time.Second

// disconnect is SSH_MSG_DISCONNECT (RFC 4253, section 11.1).
type disconnect struct {
	Code             uint32 `sshtype:"1"`
	Reason, Language string
}

// Refuse takes the place of a server that could not be started, and sends the client a reason that
// it prints. The caller must have written nothing to out.
func Refuse(in io.Reader, out io.Writer, reason string) {
	const serviceNotAvailable = 7
	// Before the exchange of keys, a packet is its length, the length of its padding, its payload
	// and its padding, which is at least 4 bytes and completes a block (section 6).
	const header, block, minPadding = 5, 8, 4
	payload := ssh.Marshal(disconnect{Code: serviceNotAvailable, Reason: reason})
	padding := minPadding + block - (header+len(payload)+minPadding)%block
	text := binary.BigEndian.AppendUint32([]byte(version+"\r\n"), uint32(1+len(payload)+padding))
	text = append(text, byte(padding))
	text = append(text, payload...)
	text = append(text, make([]byte, padding)...)
	if _, err := out.Write(text); err != nil {
		return
	}
	// Wait for the client to hang up. It writes before it reads, so after an early exit it would
	// report a broken pipe and not the reason.
	clientGone := make(chan struct{})
	go func() {
		_, _ = io.Copy(io.Discard, in)
		close(clientGone)
	}()
	select {
	case <-clientGone:
	case <-time.After(refusalTimeout):
	}
}
