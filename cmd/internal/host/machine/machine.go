package machine

import (
	"io"
	"syscall"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/sys/userpath"
	musterv1 "muster/proto/muster/v1"
)

// Machine is what an agent needs to run ranks and to find them again: keepers, the files of its
// state directory, and ports. The simulation replaces it. Logs, stacks, other users and whatever
// only makes starts quicker exist on the local machine alone.
type Machine interface {
	// Start, Adopt, Find and Uptime are those of package keeper.
	Start(spec keeper.Spec, mark string, files *keeper.Files) (Program, error)
	Adopt(dir, mark string) (Program, error)
	Find(except []Program) []Stray
	Uptime() time.Duration
	// Keepers returns nil in the simulation.
	Keepers() *keeper.Starter
	// Boot is a text that changes when the machine starts again; empty if it is unknown.
	Boot() string

	MkdirAll(dir string) error
	// ReadDir returns the names in a directory.
	ReadDir(dir string) ([]string, error)
	ReadFile(path string) ([]byte, error)
	// WriteFile replaces a file in one step.
	WriteFile(path string, data []byte, mode WriteMode) error
	RemoveAll(path string) error
	Stat(path string) (FileStamp, error)
	Open(path string) (File, error)
	// Probe returns why a directory does not take the files of a new rank.
	Probe(dir string) error

	// Peek, Put and Remove are those of package userpath, for the files in a program's directory.
	Peek(user *syscall.Credential, path string, most int64) (userpath.Written, error)
	Put(path string, data []byte) error
	Remove(path string) error
	NewReader() Reader

	// Create replaces a file that is too large for WriteFile. It is not synced.
	Create(path string) (io.WriteCloser, error)
	// Unpack creates dir, and in it a directory with a name that has the content of an archive. That
	// belongs to u, which may be nil, and no other user can enter it. Nothing is synced.
	Unpack(dir, name string, content io.Reader, a *musterv1.Archive, u *User) error
	// Sync makes all earlier writes to the file system of a directory durable.
	Sync(dir string) error

	// Listen takes a port or an abstract socket until its result is closed, or the agent ends.
	Listen(network, address string) (io.Closer, error)
}

// Program is a keeper.Program.
type Program interface {
	Running() bool
	Kept() bool
	Wait(started func()) (keeper.Status, error)
	Stop(grace time.Duration, reason string)
	StopNow(grace time.Duration)
	Kill()
	Signal(syscall.Signal)
	Warn(syscall.Signal)
	Close()
}

// Reader is a keeper.Reader.
type Reader interface {
	Follow(user *syscall.Credential, path string, most int64) (userpath.Written, error)
	Close()
}

// Stray is a keeper.Found.
type Stray interface {
	Describe() keeper.Found
	Running() bool
	HasAgent() bool
	Dismiss()
}

// WriteMode is how a file is written.
type WriteMode int

const (
	// Unsynced files may be empty or missing after a crash of the machine.
	Unsynced WriteMode = iota
	// Durable files are on the disk when the write returns.
	Durable
	// InPlace is Durable with the conditions of atomicfile.Overwrite.
	InPlace
)

// File is a file that is open for reading.
type File interface {
	io.ReaderAt
	io.Closer
}

// FileStamp changes when a file is written or replaced.
type FileStamp = userpath.Stamp

// Generation is one life of a world.
type Generation struct {
	World  string
	Number uint64
}

// GenerationOf returns the generation that an order belongs to.
func GenerationOf(order *musterv1.SpawnOrder) Generation {
	return Generation{order.GetProc().GetWorld(), order.GetGeneration()}
}
