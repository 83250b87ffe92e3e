package keeper

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/proc"
)

// errNotByHand is the error for a person who runs `muster keep` directly.
var errNotByHand = errors.New("keep: an agent starts this for each rank; it is not called by hand")

// Main is `muster keep`. It returns when nothing of a program is left, and no other one follows.
func Main() error {
	runtime.LockOSThread() // the program dies with the thread that started it, if the keeper is killed
	if isMainThread() {    // the main thread must never enter a program's group, see enterGroup
		result := make(chan error)
		go func() { result <- Main() }()
		return <-result
	}
	signals, err := becomeKeeper()
	if err != nil {
		return err
	}
	return serveSpecs(signals)
}

// becomeKeeper prepares this process for its programs, and returns the signals that it receives.
func becomeKeeper() (<-chan os.Signal, error) {
	_ = os.WriteFile("/proc/self/comm", []byte("rank-keeper"), 0) // else ps shows a number
	closeOnExec()
	// Signals are caught and not ignored, since the program would inherit an ignored signal.
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGHUP,
		syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGPIPE)
	// The first Notify and the last Stop of a signal are slow. This permanent registration saves
	// showOwner that cost in each run.
	signal.Notify(make(chan os.Signal, 1), dismissSignal)
	if err := proc.BecomeReaper(); err != nil {
		return nil, fmt.Errorf("keep: become the reaper of what the program leaves: %w", err)
	}
	// Warm up package json, whose first use of a type is slow, while no program is waiting.
	_ = json.Unmarshal([]byte("{}"), &Spec{})
	_, _ = json.Marshal(Status{})
	return signals, nil
}

// serveSpecs handles one Spec after the other. It returns when the agent closes the socket, or when
// the keeper can take no other program.
func serveSpecs(signals <-chan os.Signal) error {
	socket := os.NewFile(specFD, "spec")
	defer socket.Close()
	// These are read only once, since a keeper whose groups change takes no other program.
	groups, memory := controlGroups(), memoryGroup()
	new(Ulimits).Lend()() // the first loan changes the limit on open files for good
	original := readHeritage()
	kernel := openKernelLog()
	kept := newSlot()
	var waiting *parked
	defer func() { waiting.discard() }()
	for {
		spec, passed, err := receive(socket)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("%w: %w", errNotByHand, err)
		}
		if spec.Read != nil {
			go answerRead(spec, passed[0]) // so that the keeper still ends with its socket
			continue
		}
		if spec.Standby.parks() {
			news, journal := passed[0], passed[1]
			waiting = park(spec, news, journal)
			continue
		}
		for len(signals) > 0 {
			<-signals // drops signals that arrived before this program
		}
		kept.prepare(spec) // keeps the control files of a reusable group open
		news, control, programFiles := passed[0], passed[1], passed[2:]
		k := newProcess(spec, news, control)
		k.groups = groups
		k.heritage = original
		k.oom = newOOMJudgeOf(spec, memory, kernel)
		k.parked, waiting = waiting, nil
		reusable := k.run(signals, programFiles)
		if !reusable {
			return nil
		}
		_ = k.news.Close()
	}
}

// closeOnExec keeps programs from inheriting the open files of the keeper.
func closeOnExec() {
	open, _ := os.ReadDir("/proc/self/fd")
	for _, f := range open {
		if fd, err := strconv.Atoi(f.Name()); err == nil && fd > unix.Stderr {
			unix.CloseOnExec(fd)
		}
	}
}

// receive waits for the agent's Spec. It returns io.EOF if the agent has gone or needs no keeper.
func receive(socket *os.File) (spec Spec, files []*os.File, err error) {
	const bytesPerFD = 4
	sizes := make([]byte, sizesBytes)
	rights := make([]byte, unix.CmsgSpace(bytesPerFD*maxSpecFiles))
	var n, rightsBytes int
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		n, rightsBytes, _, _, err = unix.Recvmsg(int(socket.Fd()), sizes, rights, receiveCloseOnExec)
	}
	if err != nil {
		return spec, nil, err
	}
	if n == 0 {
		return spec, nil, io.EOF
	}
	spec, err = decodeSpec(io.MultiReader(bytes.NewReader(sizes[:n]), socket))
	if err != nil {
		return spec, nil, err
	}
	messages, err := unix.ParseSocketControlMessage(rights[:rightsBytes])
	if err != nil {
		return spec, nil, fmt.Errorf("read the files of a spec: %w", err)
	}
	if len(messages) != 1 {
		return spec, nil, fmt.Errorf("a spec came with %d lists of files instead of one", len(messages))
	}
	descriptors, err := unix.ParseUnixRights(&messages[0])
	for _, fd := range descriptors {
		files = append(files, os.NewFile(uintptr(fd), "passed"))
	}
	return spec, files, err
}
