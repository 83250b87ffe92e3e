package main

import (
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/creack/pty"
	"golang.org/x/term"

	"muster/cmd/muster/keeper"
)

// openTerminal returns a new terminal for a program. in and out are those of this process: bytes
// pass between them unchanged until the program has ended, when done is called.
func openTerminal(in *os.File, out io.Writer, done func()) (*keeper.Files, error) {
	ours, theirs, err := pty.Open()
	if err != nil {
		return nil, err
	}
	restore := func() {}
	if in != nil && term.IsTerminal(int(in.Fd())) {
		if state, err := term.MakeRaw(int(in.Fd())); err == nil { // the new terminal does the editing
			restore = func() { _ = term.Restore(int(in.Fd()), state) }
		}
		resized := make(chan os.Signal, 1)
		signal.Notify(resized, syscall.SIGWINCH)
		go func() {
			for ; pty.InheritSize(in, ours) == nil; <-resized {
			}
		}()
	}
	if in != nil {
		go func() {
			_, _ = io.Copy(ours, in)
			_, _ = ours.Write([]byte{4}) // end of input, as Ctrl-D
		}()
	}
	go func() {
		defer done()
		defer ours.Close()
		defer restore()
		_, _ = io.Copy(out, ours) // ends with an error when nobody has the other side open
	}()
	return &keeper.Files{Stdin: theirs, Stdout: theirs, Stderr: theirs}, nil
}

func isTerminal(stream any) bool {
	file, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}
