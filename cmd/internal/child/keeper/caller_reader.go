package keeper

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"syscall"

	"muster/cmd/internal/sys/userpath"
)

// Reader reads a user's files through a keeper without a program. The agent must not read them
// itself, since a thread that hangs in a file system can block exec and exit of its process. The
// zero value is ready for use.
type Reader struct {
	mu     sync.Mutex
	keeper *idle    // nil before the first call, and after a failure
	answer *os.File // the pipe with the answer to the last call
	closed bool
}

// Follow reads the last bytes of a file, up to most, as the user and through links and mounts. It
// returns at the latest when Close is called. Only one call may be in progress.
func (r *Reader) Follow(user *syscall.Credential, path string, most int64) (userpath.Written, error) {
	var a readAnswer
	answer, err := r.ask(Spec{User: user, Read: &ReadRequest{Path: path, Most: most}})
	if err == nil {
		defer answer.Close()
		err = json.NewDecoder(answer).Decode(&a)
	}
	switch {
	case err != nil:
		err = fmt.Errorf("the process that reads it has failed: %v", err)
	case a.Missing:
		err = fs.ErrNotExist
	case a.Error != "":
		err = errors.New(a.Error)
	}
	return a.Written, err
}

// ask sends a request to the keeper, which it starts if necessary. It returns the answer's pipe.
func (r *Reader) ask(spec Spec) (answer *os.File, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return nil, os.ErrClosed
	}
	text, err := encodeSpec(spec)
	if err == nil && r.keeper == nil {
		r.keeper, err = newIdle()
	}
	if err != nil {
		return nil, err
	}
	var theirs *os.File
	r.answer, theirs, err = os.Pipe()
	if err != nil {
		return nil, err
	}
	defer theirs.Close()
	err = r.keeper.run(text, []*os.File{theirs})
	if err != nil {
		_ = r.keeper.socket.Close()
		_ = r.answer.Close()
		r.keeper = nil
	}
	return r.answer, err
}

// Close lets the keeper end, and does not wait for it.
func (r *Reader) Close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	if r.keeper != nil {
		_ = r.keeper.socket.Close()
	}
	_ = r.answer.Close()
}
