package keeper

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/exe"
	"muster/cmd/internal/sys/proc"
	"muster/cmd/internal/sys/userpath"
)

// A shell passes no signal on to its children. So if the program is a shell, the keeper looks below
// it, and below further shells, for the workers: other programs that catch the signal.
//
//	process                          the stop signal   a warning or a user's signal
//	a worker                         gets it           gets it
//	a shell with a handler           gets it           gets it
//	the program or a worker's shell  gets it           is spared, see shellSearch.spares
//	any other                        is spared         is spared
//
// A shell gets the stop signal so that it does not go on to its next command. The children of a
// worker get nothing, since data loaders must survive while it saves its work. A shell that would
// answer with its trap on EXIT is held until its workers have ended, since that trap may copy or
// delete the files that they are saving.
//
// For example, a script runs `python3 train.py | tee log`. A stop ends the script, and reaches the
// trainer. tee goes on, and gets the signal only if it outlives the trainer.

const (
	// maxShellDepth bounds the search through nested shells.
	maxShellDepth = 16
	// bashScriptFD is where bash has its script open. The keeper reads maxScriptBytes of it.
	bashScriptFD, maxScriptBytes = 255, 256 << 10
	// workerPoll is how often the keeper checks whether the workers have ended.
	workerPoll = 10 * time.Millisecond
)

// commandLines bounds the wait for a process that hangs, since a stop must go on.
var commandLines = proc.Reader{Patience: time.Second}

// isShell goes by the first argument. The name of the process would be that of its script.
func isShell(pid int) bool {
	first, _, _ := strings.Cut(commandLine(pid), "\x00")
	return exe.IsShell(first)
}

func commandLine(pid int) string {
	line, _ := proc.Read(&commandLines, pid, func() []byte {
		line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)) // it may have ended
		return line
	})
	return string(line)
}

// shellSearch finds the receivers of a signal below a shell.
type shellSearch struct {
	signal            syscall.Signal
	isStop, isWarning bool

	user *syscall.Credential // of the program

	shells  []int        // the receivers that are shells
	workers []proc.Entry // the other receivers
	waiting []proc.Entry // the inner shells with workers, which may save in a trap after those

	held map[int][]proc.Entry // the shells to hold, with the processes that each waits for
}

// visit adds the receivers among a shell and its descendants.
func (s *shellSearch) visit(shell, depth int) (hasWorkers bool) {
	before, waitingBefore := len(s.workers), len(s.waiting)
	for _, child := range proc.ChildrenOf(shell) {
		switch {
		case isShell(child.PID) && depth < maxShellDepth:
			if hasWorkers := s.visit(child.PID, depth+1); hasWorkers {
				s.waiting = append(s.waiting, child)
			}
		case proc.Catches(child.PID, s.signal):
			s.workers = append(s.workers, child)
		}
	}
	hasWorkers = len(s.workers) > before
	if !s.spares(shell, depth == 0, hasWorkers) {
		s.shells = append(s.shells, shell)
	}
	if s.isStop && hasWorkers && proc.Catches(shell, s.signal) && !s.hasTrap(shell) {
		s.held[shell] = slices.Concat(s.workers[before:], s.waiting[waitingBefore:])
	}
	return hasWorkers
}

// spares reports whether a shell must not get the signal. A user's signal that no worker takes
// reaches the program as usual, since the user may want to end it.
func (s *shellSearch) spares(shell int, isProgram, hasWorkers bool) bool {
	switch {
	case s.isStop && (isProgram || hasWorkers), s.hasTrap(shell):
		return false
	case s.isStop:
		return true
	}
	return s.isWarning || hasWorkers || !isProgram
}

// hasTrap reports whether a shell handles the signal. With a trap on EXIT, bash catches all fatal
// signals, and dies of those without a trap of their own. Only its script shows which those are.
func (s *shellSearch) hasTrap(shell int) bool {
	if !proc.Catches(shell, s.signal) {
		return false
	}
	if !proc.Catches(shell, unix.SIGVTALRM) {
		return true
	}
	script, _ := proc.Read(&commandLines, shell, func() (script []byte) {
		_ = userpath.As(s.user, nil, func(files userpath.FS) {
			_ = files.Read(fmt.Sprintf("/proc/%d/fd/%d", shell, bashScriptFD), func(file *os.File) {
				script, _ = io.ReadAll(io.LimitReader(file, maxScriptBytes)) // without a script, the shell is spared
			})
		})
		return script
	})
	return namesSignal(strings.ReplaceAll(commandLine(shell), "\x00", "\n")+string(script), s.signal)
}

// namesSignal reports whether a script may have a trap for a signal. A trap may span lines or take
// its signal from a variable, so the name counts anywhere unless all traps are plainly for EXIT.
func namesSignal(script string, signal syscall.Signal) bool {
	name := unix.SignalName(signal)
	var isMentioned, hasOtherTrap bool
	for line := range strings.Lines(script) {
		code, _, _ := strings.Cut(" "+line, " #")
		words := strings.FieldsFunc(strings.ToUpper(code), func(r rune) bool { return strings.ContainsRune(" \t\n;'\"", r) })
		hasName := slices.Contains(words, name) || slices.Contains(words, strings.TrimPrefix(name, "SIG"))
		isTrap := slices.Contains(words, "TRAP")
		if isTrap && (hasName || slices.Contains(words, strconv.Itoa(int(signal)))) {
			return true
		}
		isMentioned = isMentioned || hasName
		hasOtherTrap = hasOtherTrap || isTrap && !slices.Contains(words, "EXIT")
	}
	return isMentioned && hasOtherTrap
}

// signalThroughShell sends a signal by the table at the top of this file. The caller holds k.mu.
func (k *process) signalThroughShell(signal syscall.Signal) {
	search := shellSearch{signal: signal, isStop: signal == k.spec.StopSignal, isWarning: signal == k.warning, user: k.spec.User}
	search.held = map[int][]proc.Entry{}
	search.visit(k.status.Program, 0)
	slices.Reverse(search.shells) // the outermost first, so that none sees a child end and goes on
	for _, shell := range search.shells {
		if workers, isHeld := search.held[shell]; isHeld {
			k.holdShell(shell, workers)
		}
		_ = unix.Kill(shell, signal)
	}
	for _, worker := range search.workers {
		_ = unix.Kill(worker.PID, signal)
	}
	if search.isStop {
		k.workers = append(search.workers, search.waiting...)
	}
}

// holdShell suspends a shell until its workers have ended. A signal stays pending meanwhile. The
// caller holds k.mu.
func (k *process) holdShell(pid int, workers []proc.Entry) {
	shell, _ := proc.ReadEntry(strconv.Itoa(pid))
	_ = unix.Kill(pid, unix.SIGSTOP)
	go func() {
		for slices.ContainsFunc(workers, stillRuns) {
			time.Sleep(workerPoll)
		}
		time.Sleep(broadcastDelay) // tee has yet to write the last lines
		k.unlessOver(func() {
			if stillRuns(shell) && !k.isPaused() {
				_ = unix.Kill(pid, unix.SIGCONT)
			}
		})
	}()
}

func stillRuns(e proc.Entry) bool {
	now, ok := proc.ReadEntry(strconv.Itoa(e.PID))
	return ok && now.Born == e.Born && !now.Zombie
}

// awaitWorkers lets the workers that have had the stop signal end by themselves, within the grace
// period. A signal to the rest of the group would reach them a second time, and end their helpers.
func (k *process) awaitWorkers() {
	k.mu.Lock()
	workers, until := k.workers, time.Now().Add(k.spec.Grace)
	if k.deadline != nil {
		until = k.until
	}
	k.mu.Unlock()
	for slices.ContainsFunc(workers, stillRuns) && time.Now().Before(until) {
		k.awaitReaped(workerPoll)
	}
	if len(workers) > 0 {
		k.awaitReaped(broadcastDelay) // tee has yet to write the last lines
	}
}
