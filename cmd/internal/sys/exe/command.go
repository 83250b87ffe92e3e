package exe

import (
	"os"
	"path/filepath"
	"strings"

	"muster/cmd/internal/sys/userpath"
)

// Command is a program with its arguments, and the surroundings that decide which files it runs.
type Command struct {
	Program   string
	Args, Env []string
	// WorkingDirectory is empty for that of this process.
	WorkingDirectory string
}

// Found is a command with the file of its program.
type Found struct {
	Command
	// Path and Line are the file and its FirstLine; empty if the program cannot be run.
	Path, Line string
}

// Find looks up the program of a command, and reads its first line.
func Find(files userpath.FS, c Command) Found {
	path, line := readProgram(files, c)
	return Found{Command: c, Path: path, Line: line}
}

// FollowEnv finds the command that f runs if f is env(1). It returns any other command as it is.
func (f Found) FollowEnv(files userpath.FS) Found {
	if filepath.Base(f.Program) != "env" || !strings.HasPrefix(f.Line, elfMagic) {
		return f
	}
	inner, _ := BehindEnv(f.Command)
	return Find(files, inner)
}

// readProgram returns the path and the first line of a program; empty if it cannot be run.
func readProgram(files userpath.FS, c Command) (path, line string) {
	path, _, err := LookPath(files, c)
	if err != nil {
		return "", ""
	}
	return path, FirstLine(files, path)
}

// FirstLine returns the start of a file's first line; empty if the file cannot be read.
func FirstLine(files userpath.FS, path string) (line string) {
	_ = files.Read(path, func(file *os.File) {
		var start [256]byte
		n, _ := file.ReadAt(start[:], 0)
		line, _, _ = strings.Cut(string(start[:n]), "\n")
	})
	return line
}
