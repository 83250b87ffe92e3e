package keeper

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"runtime/debug"
	"syscall"

	"muster/cmd/internal/sys/userpath"
)

// showOwner publishes Spec.Claim in a file in memory, which other agents read through /proc. Until
// release is called, it also stops the program when such an agent sends dismissSignal.
func (k *process) showOwner() (release func()) {
	if k.spec.Claim == "" {
		return func() {}
	}
	fd, err := memoryFile(ownerFileName)
	if err != nil {
		return func() {} // other agents will take this keeper for an older release
	}
	dismissed := make(chan os.Signal, 1)
	signal.Notify(dismissed, dismissSignal)
	file := os.NewFile(uintptr(fd), ownerFileName)
	_, _ = file.WriteString(k.spec.Claim)
	go func() {
		for range dismissed {
			k.stop(k.spec.Grace, broadcastDelay, "another agent has replaced its own")
		}
	}()
	return func() {
		_ = file.Close()
		signal.Stop(dismissed)
		close(dismissed)
	}
}

// sendSpec writes the Spec to a FIFO, for an agent that has adopted this keeper. It does nothing if
// the agent no longer reads the FIFO.
func (k *process) sendSpec() {
	fifo, err := os.OpenFile(filepath.Join(k.spec.Dir, specFile), os.O_WRONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return
	}
	defer fifo.Close()
	if info, err := fifo.Stat(); err == nil && info.Mode()&os.ModeNamedPipe != 0 {
		_ = json.NewEncoder(fifo).Encode(k.spec)
	}
}

// answerRead reads the end of a user's file for the agent's Reader, and writes it to answer.
func answerRead(spec Spec, answer *os.File) {
	defer answer.Close()
	debug.SetGCPercent(gcPercent) // keeps the heap small
	written, err := userpath.Follow(spec.User, spec.Read.Path, spec.Read.Most)
	a := readAnswer{Written: written, Missing: errors.Is(err, fs.ErrNotExist)}
	if err != nil {
		a.Error = err.Error()
	}
	_ = json.NewEncoder(answer).Encode(a)
}
