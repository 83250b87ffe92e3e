package keeper

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"syscall"
	"time"

	"muster/cmd/internal/sys/userpath"
)

// The message with a Spec has two parts: the Spec without its Env as JSON, and then the Env. Their
// sizes come first, as little-endian uint32. The Env is large, and JSON would scan it four times.
//
// An agent sends a Spec only to keepers of its own build, so the format may change. After a change,
// rename binary/rank-keeper, or `go build` would embed a stale keeper from an earlier `make`.

const (
	// specFD is the socket on which a keeper receives its Spec. The pipes for news and orders come
	// with the Spec, followed by the program's Files.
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
	textBytes := binary.LittleEndian.Uint32(sizes[:])
	envBytes := binary.LittleEndian.Uint32(sizes[4:])
	if max(textBytes, envBytes) > maxPartBytes {
		return spec, errors.New("the message is too long")
	}
	parts := make([]byte, textBytes+envBytes)
	if _, err := io.ReadFull(r, parts); err != nil {
		return spec, err
	}
	err = json.Unmarshal(parts[:textBytes], &spec)
	spec.Env = splitStrings(parts[textBytes:])
	return spec, err
}

// order is a line from the agent.
type order struct {
	Signal syscall.Signal `json:",omitempty"` // pass it on
	Stop   bool           `json:",omitempty"` // ask the program to end
	Delay  time.Duration  `json:",omitempty"` // for Stop: time until the program is asked
	Grace  time.Duration  `json:",omitempty"` // for Stop
	Reason string         `json:",omitempty"` // for Stop
	OOM    oomNews        `json:",omitempty"` // the kernel has killed a process for want of memory
	// Warning marks a Signal that announces a stop. An older keeper passes it on like any other.
	Warning bool `json:",omitempty"`
	// Explanation precedes a Stop, see Program.Explain. An older keeper ignores it.
	Explanation string `json:",omitempty"`
	// Notice is passed on, see Program.Tell.
	Notice []byte `json:",omitempty"`
	// Resume ends a pause, see Program.Resume.
	Resume bool `json:",omitempty"`
	// SendSpec requests the Spec, see Program.Beside.
	SendSpec bool `json:",omitempty"`
	// PMI concerns the PMI of the program.
	PMI *PMIOrder `json:",omitempty"`
}

// ReadRequest asks a keeper for the end of the file at Path, up to Most bytes.
type ReadRequest struct {
	Path string
	Most int64
}

type readAnswer struct {
	userpath.Written
	Missing bool
	Error   string
}
