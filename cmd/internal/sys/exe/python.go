package exe

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"muster/cmd/internal/sys/userpath"
)

// IsPython reports whether a program is the interpreter, or names it in its first line.
func (f Found) IsPython(files userpath.FS) bool {
	if isInterpreter(files, f.Path, f.Line) {
		return true
	}
	line, isScript := strings.CutPrefix(f.Line, "#!")
	// The option -S only makes env split the rest of the line.
	words := slices.DeleteFunc(strings.Fields(line), func(word string) bool { return word == "-S" })
	if !isScript || len(words) == 0 {
		return false
	}
	c := f.Command
	c.Program, c.Args = words[0], words[1:]
	c, _ = BehindEnv(c)
	path, line := readProgram(files, c)
	return isInterpreter(files, path, line)
}

// isInterpreter reports whether a file is Python itself. A script named python does not count:
// --standby would run it long before the restart, when it might choose a stale checkpoint. The
// shims of pyenv and asdf do count, since they only choose a version.
func isInterpreter(files userpath.FS, path, line string) bool {
	var shim []byte
	if filepath.Base(filepath.Dir(path)) == "shims" {
		_ = files.Read(path, func(file *os.File) { shim, _ = io.ReadAll(io.LimitReader(file, 4<<10)) })
	}
	isShim := bytes.Contains(shim, []byte(`pyenv" exec `)) || bytes.Contains(shim, []byte("asdf exec "))
	return hasPythonsName(path) && (isShim || strings.HasPrefix(line, elfMagic))
}

// hasPythonsName matches names such as python, python3.12 and the free-threaded python3.13t.
func hasPythonsName(program string) bool {
	version, ok := strings.CutPrefix(filepath.Base(program), "python")
	return ok && strings.Trim(version, "0123456789.t") == ""
}
