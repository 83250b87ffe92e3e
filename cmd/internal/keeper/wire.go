package keeper

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// A message has the sizes of its two parts as little-endian uint32, the Spec without its Env as
// JSON, and the Env. That is most of a Spec, and JSON would scan it four times.
//
// An agent only sends it to keepers of its own build, so the format may change. Then rename the
// file of smallKeeper, or a plain `go build` would embed one that an earlier `make` has left.

const (
	// specFD is the socket on which a keeper receives its Spec, with files: those for the news and the
	// orders, and what Files has.
	specFD = 3
	// maxSpecFiles is the greatest number of files that come with a Spec.
	maxSpecFiles = 7
	sizesBytes   = 8
	// maxPartBytes is more than the kernel lets a program have.
	maxPartBytes = 1 << 28
)

// encodeSpec returns the message for a Spec.
func encodeSpec(spec Spec) ([]byte, error) {
	env := spec.Env.join()
	spec.Env = nil
	text, err := json.Marshal(&spec)
	message := make([]byte, 0, sizesBytes+len(text)+len(env))
	message = binary.LittleEndian.AppendUint32(message, uint32(len(text)))
	message = binary.LittleEndian.AppendUint32(message, uint32(len(env)))
	return append(append(message, text...), env...), err
}

// decodeSpec reads one message.
func decodeSpec(r io.Reader) (spec Spec, err error) {
	var sizes [sizesBytes]byte
	if _, err := io.ReadFull(r, sizes[:]); err != nil {
		return spec, err
	}
	text, env := binary.LittleEndian.Uint32(sizes[:]), binary.LittleEndian.Uint32(sizes[4:])
	if max(text, env) > maxPartBytes {
		return spec, errors.New("the message is too long")
	}
	parts := make([]byte, text+env)
	if _, err := io.ReadFull(r, parts); err != nil {
		return spec, err
	}
	err = json.Unmarshal(parts[:text], &spec)
	spec.Env = splitStrings(parts[text:])
	return spec, err
}

// receive waits for the agent's Spec. It returns io.EOF if the agent has gone or needs no keeper.
func receive(socket *os.File) (spec Spec, files []*os.File, err error) {
	sizes, rights := make([]byte, sizesBytes), make([]byte, unix.CmsgSpace(4*maxSpecFiles))
	var n, control int
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		n, control, _, _, err = unix.Recvmsg(specFD, sizes, rights, receiveCloseOnExec)
	}
	if err != nil {
		return spec, nil, err
	}
	if n == 0 {
		return spec, nil, io.EOF
	}
	if spec, err = decodeSpec(io.MultiReader(bytes.NewReader(sizes[:n]), socket)); err != nil {
		return spec, nil, err
	}
	messages, err := unix.ParseSocketControlMessage(rights[:control])
	if err != nil || len(messages) != 1 {
		return spec, nil, fmt.Errorf("%d messages with files: %w", len(messages), err)
	}
	descriptors, err := unix.ParseUnixRights(&messages[0])
	for _, fd := range descriptors {
		files = append(files, os.NewFile(uintptr(fd), "passed"))
	}
	return spec, files, err
}
