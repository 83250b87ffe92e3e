package machine

import (
	"context"
	"io"
	"syscall"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/collectives"
	"muster/cmd/internal/sys/userpath"
	musterv1 "muster/proto/muster/v1"
)

// These are the handles that a Machine returns. Each stands for a type of another package, which
// explains its methods.

// Program controls a started program through its keeper. See keeper.Program.
type Program interface {
	Wait(started func()) (keeper.Status, error)
	OnLogFileError(func(why string))
	Close()

	Stop(grace time.Duration, reason string)
	StopNow(grace time.Duration)
	Explain(why string)
	Kill()
	Signal(syscall.Signal)
	Warn(syscall.Signal)
	Tell(notice []byte)
	Resume()

	Running() bool
	Kept() bool
	Hangs() string
	PausedAt() time.Duration
	Usage() keeper.Usage
	Group() *keeper.Group
	IsParentOf(pid int) bool
	Spec() (keeper.Spec, error)
	Beside() (keeper.Spec, error)

	OnPMI(func(keeper.PMINews))
	OrderPMI(keeper.PMIOrder)

	Standby() *keeper.StandbyStatus
	// Journal returns nil while the program has not stated that it can be parked.
	Journal() (Journal, error)
}

// Journal is the open file in which a program has stated that it can be parked.
type Journal interface {
	Park(hook []byte, mark string, group *keeper.Group, withheld []string) (Parked, error)
	io.Closer
}

// Parked is a process that waits to become a rank's next run, until Wake or Discard is called.
type Parked interface {
	Status() keeper.ParkedStatus
	Memory() uint64
	Wake(spec keeper.Spec, mark string, files *keeper.Files) (Program, error)
	Discard()
}

// ReadyKeepers is the part of a keeper.Starter that starts keepers ahead of time.
type ReadyKeepers interface {
	Prepare(n int) error
	Ready() int
	Quiet() bool
	Release()
}

// Collectives follows the collective operations of one run. See collectives.Watch.
type Collectives interface {
	Life() collectives.Life
	Unwatched(collectives.Redactor) string
	Waits() []*musterv1.Waits
	Participants(context.Context, collectives.Redactor, func(pid int, silent *musterv1.Participant)) []*musterv1.Participant
	Stack(ctx context.Context, pid int, redact collectives.Redactor) string
}

// Reader reads a file behind a link or a mount, which may hang. See keeper.Reader.
type Reader interface {
	Follow(user *syscall.Credential, path string, most int64) (userpath.Written, error)
	Close()
}

// Stray is a keeper that this agent has neither started nor adopted. See keeper.Found.
type Stray interface {
	Describe() keeper.Found
	Running() bool
	HasAgent() bool
	Dismiss()
}
