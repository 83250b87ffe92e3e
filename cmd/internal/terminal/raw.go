package terminal

import (
	"os"
	"sync"

	"golang.org/x/term"
)

// raw is the terminal that this process has made raw. A process has at most one.
var raw struct {
	mu     sync.Mutex
	fd     int
	before *term.State // nil if there is none
}

// MakeRaw leaves echo, editing and keys such as Ctrl-C to another terminal, until restore is
// called. It does nothing unless the stream is a terminal.
func MakeRaw(stream any) (restore func()) {
	file, isFile := stream.(*os.File)
	if !isFile {
		return func() {}
	}
	raw.mu.Lock()
	defer raw.mu.Unlock()
	fd := int(file.Fd())
	before, err := term.MakeRaw(fd)
	if err != nil {
		return func() {}
	}
	raw.fd, raw.before = fd, before
	return func() {
		raw.mu.Lock()
		defer raw.mu.Unlock()
		raw.before = nil
		_ = term.Restore(fd, before)
	}
}

// SuspendRaw undoes MakeRaw, so that Ctrl-C works while the other terminal cannot be reached.
func SuspendRaw() {
	raw.mu.Lock()
	defer raw.mu.Unlock()
	if raw.before != nil {
		_ = term.Restore(raw.fd, raw.before)
	}
}

// ResumeRaw undoes SuspendRaw.
func ResumeRaw() {
	raw.mu.Lock()
	defer raw.mu.Unlock()
	if raw.before != nil {
		_, _ = term.MakeRaw(raw.fd)
	}
}
