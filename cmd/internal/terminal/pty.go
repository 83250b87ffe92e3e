package terminal

import (
	"bytes"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/creack/pty"
	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"muster/cmd/internal/child/keeper"
)

// readInput returns a channel with the content of in, closed at its end. One reader serves all
// attempts, since a blocked read cannot be canceled. It ends with the process.
func readInput(in *os.File) chan []byte {
	typed := make(chan []byte)
	go func() {
		defer close(typed)
		buffer := make([]byte, 4<<10)
		for {
			n, err := in.Read(buffer)
			if err != nil {
				return
			}
			typed <- bytes.Clone(buffer[:n])
		}
	}()
	return typed
}

// openTerminal returns a new pseudo-terminal for a program. The program receives the input from the
// channel typed, and its output goes to out unchanged. If the source of that input, in, is a
// terminal, it is put in raw mode and its size is passed on. done is called when the output ends.
func openTerminal(in *os.File, typed <-chan []byte, out io.Writer, done func()) (*keeper.Files, error) {
	ours, theirs, err := pty.Open()
	if err != nil {
		return nil, err
	}
	restore := func() {}
	resized := make(chan os.Signal, 1)
	ended := make(chan struct{})
	if in != nil && IsTerminal(in) {
		state, err := term.MakeRaw(int(in.Fd())) // The new terminal does the editing.
		if err == nil {
			restore = func() { _ = term.Restore(int(in.Fd()), state) }
		}
		signal.Notify(resized, syscall.SIGWINCH)
		_ = pty.InheritSize(in, ours)
	}
	go func() {
		defer signal.Stop(resized)
		forwardInput(ours, in, typed, resized, ended)
	}()
	go func() {
		defer done()
		defer ours.Close()
		defer close(ended)
		defer restore()
		_, _ = io.Copy(out, ours) // It ends with an error when no process has the other side open.
	}()
	return &keeper.Files{Stdin: theirs, Stdout: theirs, Stderr: theirs}, nil
}

// forwardInput copies typed input and the window size to the pseudo-terminal, until ended is
// closed. When typed is closed, it sends Ctrl-D, so that the program reads the end of its input.
func forwardInput(ours, in *os.File, typed <-chan []byte, resized <-chan os.Signal, ended <-chan struct{}) {
	const ctrlD = "\x04"
	endOfInput := ctrlD
	for {
		select {
		case <-ended:
			return
		case <-resized:
			_ = pty.InheritSize(in, ours)
		case text, more := <-typed:
			if !more {
				text = []byte(endOfInput)
				typed = nil
			}
			_, _ = ours.Write(text)
			endOfInput = ctrlD
			if !bytes.HasSuffix(text, []byte("\n")) {
				endOfInput += ctrlD // Within a line, the first Ctrl-D only ends that line.
			}
		}
	}
}

// IsTerminal reports whether a reader or a writer is a terminal.
func IsTerminal(stream any) bool {
	file, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// IsForeground reports whether a reader is a terminal that this process can read without being
// stopped as a background job.
func IsForeground(stream any) bool {
	if !IsTerminal(stream) {
		return false
	}
	group, err := unix.IoctlGetInt(int(stream.(*os.File).Fd()), unix.TIOCGPGRP)
	return err != nil || group == syscall.Getpgrp() // only the controlling terminal has job control
}
