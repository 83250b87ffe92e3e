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
	// SendSpec requests the Spec, see Program.Beside.
	SendSpec bool `json:",omitempty"`
	// PMI concerns the PMI of the program.
	PMI *PMIOrder `json:",omitempty"`
}

// ReadRequest is a call of Reader.Follow.
type ReadRequest struct {
	Path string
	Most int64
}

type readAnswer struct {
	userpath.Written
	Missing bool
	Error   string
}
