package keeper

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/userpath"
)

// The node of a batch job keeps its tasks as a keeper keeps its program. It borrows these parts.

// BecomeReaper makes this process the parent of all orphans below it.
func BecomeReaper() error { return becomeReaper() }

// Descendants returns the selected children of this process, and all processes below those.
func Descendants(selects func(child int) bool) (pids []int) {
	for _, e := range descendantsOfChildren(selects) {
		pids = append(pids, e.pid)
	}
	return pids
}

// IsDescendant reports whether a process is below this one.
func IsDescendant(pid int) bool {
	return slices.ContainsFunc(lineage(pid), func(e entry) bool { return e.parent == os.Getpid() })
}

// Lend lets the children of this process inherit these values until restore is called. u may be
// nil. Unlike a keeper, a node needs all the open files that Go has allowed it, and passes that on.
func (u *Ulimits) Lend() (restore func()) {
	if u == nil {
		return func() {}
	}
	var own syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &own) == nil {
		_ = syscall.Setrlimit(syscall.RLIMIT_NOFILE, &own) // else Go would lower it in each child
	}
	return u.set()
}

// LinkedMPI reports against which MPI the program of a Spec is linked, perhaps behind a wrapper.
func LinkedMPI(s Spec) (isMPICH, isOpenMPI bool) {
	s.MPI = &MPI{}
	var linked mpiFamily
	_ = userpath.As(nil, nil, func(files userpath.FS) { // without a user it cannot fail
		files = filesOf(s, files)
		path, line := readProgram(files, s)
		linked = guessProgram(files, s, path, line).linked
	})
	return linked == mpich, linked == openMPI
}

// PMISocket returns a socket for ServePMI, and its other end for the program.
func PMISocket() (own, theirs *os.File, err error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|socketCloseOnExec, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("make a socket for PMI: %w", err)
	}
	_ = unix.SetNonblock(pair[0], true) // for deadlines
	return os.NewFile(uintptr(pair[0]), "pmi"), os.NewFile(uintptr(pair[1]), "pmi"), nil
}

// PMISpace is the key-value space that ServePMI gives a program.
type PMISpace interface {
	Put(key, value string)
	Get(key string) (value string, found bool)
	// Barrier returns when all ranks have entered it.
	Barrier() error
}

// lentSpace implements pmiStore.
type lentSpace struct{ PMISpace }

func (lentSpace) init()                   {}
func (s lentSpace) put(key, value string) { s.Put(key, value) }
func (s lentSpace) barrier() error        { return s.Barrier() }

func (s lentSpace) get(key string) (string, bool, error) {
	value, found := s.Get(key)
	return value, found, nil
}

// PMIEnd is how the dialog with a program has ended.
type PMIEnd struct {
	// Code is not 0 if the program has aborted, or broken the protocol. Failure may say more.
	Code    int
	Failure string
	// Unfinished means that it has begun and not finalized, so other ranks would wait for it.
	Unfinished bool
}

// ServePMI responds to the lines of a program until its socket ends, or the program must.
func ServePMI(mpi MPI, space PMISpace, socket io.ReadWriter) PMIEnd {
	dialog := pmiDialog{mpi: mpi, store: lentSpace{space}}
	err := dialog.serve(socket, func(line string) error {
		_, err := io.WriteString(socket, line)
		return err
	})
	if failure, ok := errors.AsType[*pmiFailure](err); ok {
		return PMIEnd{Code: int(failure.code), Failure: failure.text, Unfinished: true}
	}
	return PMIEnd{Unfinished: dialog.open}
}
