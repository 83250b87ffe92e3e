package terminal

import (
	"bytes"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/creack/pty"
	"golang.org/x/term"

	"muster/cmd/internal/keeper"
)

// readInput returns a channel with the content of in, closed at its end. One reader serves all
// attempts, since a blocked read cannot be canceled. It ends with the process.
func readInput(in *os.File) chan []byte {
	typed := make(chan []byte)
	go func() {
		defer close(typed)
		for buffer := make([]byte, 4<<10); ; {
			n, err := in.Read(buffer)
			if err != nil {
				return
			}
			typed <- bytes.Clone(buffer[:n])
		}
	}()
	return typed
}

// openTerminal returns a new terminal for a program. It gets typed, which comes from in, and writes
// to out unchanged. done is called when the program has ended.
func openTerminal(in *os.File, typed <-chan []byte, out io.Writer, done func()) (*keeper.Files, error) {
	ours, theirs, err := pty.Open()
	if err != nil {
		return nil, err
	}
	restore, resized, ended := func() {}, make(chan os.Signal, 1), make(chan struct{})
	if in != nil && IsTerminal(in) {
		if state, err := term.MakeRaw(int(in.Fd())); err == nil { // the new terminal does the editing
			restore = func() { _ = term.Restore(int(in.Fd()), state) }
		}
		signal.Notify(resized, syscall.SIGWINCH)
		_ = pty.InheritSize(in, ours)
	}
	go func() {
		defer signal.Stop(resized)
		const endOfInput = "\x04" // Ctrl-D; within a line, the first one only ends that
		for end := endOfInput; ; {
			select {
			case <-ended:
				return
			case <-resized:
				_ = pty.InheritSize(in, ours)
			case text, more := <-typed:
				if !more {
					text, typed = []byte(end), nil
				}
				_, _ = ours.Write(text)
				if end = endOfInput; !bytes.HasSuffix(text, []byte("\n")) {
					end += endOfInput
				}
			}
		}
	}()
	go func() {
		defer done()
		defer ours.Close()
		defer close(ended)
		defer restore()
		_, _ = io.Copy(out, ours) // ends with an error when no process has the other side open
	}()
	return &keeper.Files{Stdin: theirs, Stdout: theirs, Stderr: theirs}, nil
}

func IsTerminal(stream any) bool {
	file, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}
