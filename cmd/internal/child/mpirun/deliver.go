package mpirun

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"time"

	"muster/cmd/internal/child/keeper"
)

const (
	// maxRequest bounds a request in bytes. It leaves room for the 64 KiB that an exec may carry.
	maxRequest = 256 << 10
	// listenTimeout is how long a rank that has started may take to open its socket.
	listenTimeout = 30 * time.Second
	listenPoll    = 10 * time.Millisecond
)

// request is what Deliver sends to Hold, which responds with the exit code. After an upgrade of the
// agent, the two are of different releases.
type request struct {
	Launch  string // identifies the launch, so that a repeated request starts nothing
	Command keeper.Strings
}

// socketIn returns the address of Hold. It leads through a descriptor, since the path of the
// directory may be too long for the address of a socket.
func socketIn(dir *os.File) string { return fmt.Sprintf("/proc/self/fd/%d/mpirun", dir.Fd()) }

// Deliver sends a command to the Hold that listens in the directory path, and returns the command's
// exit code.
func Deliver(ctx context.Context, path, launch string, command []string) (code int, err error) {
	dir, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer dir.Close()
	conn, err := net.Dial("unix", socketIn(dir))
	began := time.Now()
	for err != nil && ctx.Err() == nil && time.Since(began) < listenTimeout {
		time.Sleep(listenPoll)
		conn, err = net.Dial("unix", socketIn(dir))
	}
	if err != nil {
		return 0, fmt.Errorf("the rank does not hold a place for mpirun: %w", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if err := json.NewEncoder(conn).Encode(request{Launch: launch, Command: command}); err != nil {
		return 0, err
	}
	err = json.NewDecoder(conn).Decode(&code)
	return code, err
}
