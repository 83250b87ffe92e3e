package machine

import (
	"context"
	"io"
	"net"
	"syscall"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/sys/userpath"
	musterv1 "muster/proto/muster/v1"
)

// Machine is what an agent needs to run ranks and to find them again. It only touches the machine,
// and its callers make the decisions. So a simulated Machine still exercises the real decisions.
type Machine interface {
	Launcher
	OwnFiles
	RunFiles

	// Uptime returns the time since the boot, a clock that the agent shares with its keepers.
	Uptime() time.Duration
	// Boot is a text that changes when the machine starts again; empty if it is unknown.
	Boot() string
	// IsRoot reports whether the agent runs as root.
	IsRoot() bool

	// Listen takes a port or an abstract socket until its result is closed, or the agent ends.
	Listen(network, address string) (io.Closer, error)
	// ListenUnix opens an abstract socket, at which the processes of runs call the agent.
	ListenUnix(address string) (UnixListener, error)
	// WatchCollectives serves the hooks of one run at a socket, until ctx ends.
	WatchCollectives(ctx context.Context, socket string, user *syscall.Credential) Collectives
}

// Launcher starts and finds keepers, as package keeper does.
type Launcher interface {
	Start(spec keeper.Spec, mark string, files *keeper.Files) (Program, error)
	Adopt(dir, mark string) (Program, error)
	Find(except []Program) []Stray
	Keepers() ReadyKeepers
	// OpenLease returns the page of an earlier agent if a keeper still has it, and else a new one.
	OpenLease(earlier keeper.LeaseID) (*keeper.Lease, keeper.LeaseID, error)
	// ProbeKeeper returns why no keeper can be started.
	ProbeKeeper() error
	MemoryIsShort() bool
	// MakeKeeperDir prepares a keeper.Spec.Dir with one empty file of the caller. ResetKeeperDir
	// prepares a used one again, and reports whether it could.
	MakeKeeperDir(dir, callersFile string) error
	ResetKeeperDir(dir, callersFile string) bool
}

// OwnFiles accesses the files in the agent's own directories.
type OwnFiles interface {
	Mkdir(dir string) error
	MkdirAll(dir string) error
	// ReadDir returns the names in a directory.
	ReadDir(dir string) ([]string, error)
	ReadFile(path string) ([]byte, error)
	Readlink(path string) (string, error)
	// RealPath returns a path as the kernel names it; empty if it does not exist.
	RealPath(path string) string
	// WriteFile replaces the content of a file in one step.
	WriteFile(path string, data []byte, mode WriteMode) error
	// Rewrite replaces the content of a file that exists. It is neither atomic nor synced.
	Rewrite(path string, data []byte) error
	// Rename refuses to replace a directory.
	Rename(from, to string) error
	Unlink(path string) error
	// RemoveAll deletes a tree without following links or entering mounts.
	RemoveAll(path string) error
	// Stat describes a link itself, and not its target.
	Stat(path string) (FileStamp, error)
	Open(path string) (File, error)
	// IsOwnDir reports whether a directory exists, and no other user has put it there. Its parent may
	// be open to all, as /tmp is.
	IsOwnDir(dir string) bool
	// Probe returns why a directory does not take the files of a new rank.
	Probe(dir string) error
	// Space returns the room on the file system of a directory; zeros if it is unknown.
	Space(dir string) (free, total Space)
	// Hold locks the directories of a Spec against cleaners of /tmp.
	Hold(keeper.Spec) *keeper.Hold

	// Create replaces a file that is too large for WriteFile. It is not synced.
	Create(path string) (io.WriteCloser, error)
	// Unpack creates dir, and extracts an archive into dir/name. The extracted tree belongs to u, or
	// to the agent if u is nil, and no other user can enter it. Nothing is synced.
	Unpack(dir, name string, content io.Reader, a *musterv1.Archive, u *User) error
	// HasChanges reports whether a file in a user's tree has changed at or after a time of its file
	// system. RemoveUnchanged deletes all other files, and the directories that are empty then.
	HasChanges(dir string, sinceNs int64) bool
	RemoveUnchanged(dir string, sinceNs int64)
	// Sync makes all earlier writes to the file system of a directory durable.
	Sync(dir string) error
}

// RunFiles accesses the directories of a run, where its program may have put links and FIFOs. No
// file is synced, since a run ends with its machine. A nil user means the agent's user.
type RunFiles interface {
	// Peek reads the end of a file, Put replaces a file, and Remove deletes a file. ProbeAs tests
	// whether a user can write to a directory. Package userpath has the details.
	Peek(user *syscall.Credential, path string, most int64) (userpath.Written, error)
	Put(path string, data []byte) error
	Remove(path string) error
	ProbeAs(user *syscall.Credential, dir string) (changed int64, err error)
	NewReader() Reader

	// WriteStart overwrites the first bytes of a file of the agent, which it creates if need be.
	// ReadStart returns those bytes, or nothing after an error.
	WriteStart(path string, data []byte) error
	ReadStart(path string, most int) []byte
	// WritePublic replaces a file that all users can read, and AppendPublic adds to one.
	WritePublic(path string, data []byte) error
	AppendPublic(path string, data []byte) error
	// WritePrivate creates a file that only a user can read and run, and its directory. An equal file
	// stays, since a parked process does not wake if its script was replaced.
	WritePrivate(path string, data []byte, user *syscall.Credential) error

	// MakeHome creates the home of an assigned ID and its parent, unless the home exists.
	MakeHome(u *User) error

	// Binary returns the path of the agent's binary, and whether a user can run it there.
	Binary(user *syscall.Credential) (path string, mayRun bool)
	// CopyBinary makes a copy that all users can run, unless the path exists.
	CopyBinary(path string) error
}

// UnixListener is a net.UnixListener.
type UnixListener interface {
	AcceptUnix() (*net.UnixConn, error)
	io.Closer
}

// WriteMode is how a file is written.
type WriteMode int

const (
	// Unsynced files may be empty or missing after a crash of the machine.
	Unsynced WriteMode = iota
	// Durable files are on the disk when the write returns.
	Durable
	// InPlace is a faster Durable for a file that keeps its length, of at most 512 bytes.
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
