package exe

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"muster/cmd/internal/sys/userpath"
)

// Exit codes of programs that could not be started, as shells have them.
const (
	CodeCannotRun = 126
	CodeNotFound  = 127
)

// LookPath finds the program as a shell would, in the PATH that the program itself gets. With an
// error it returns the exit code that a shell would use.
func LookPath(files userpath.FS, c Command) (path string, code uint32, err error) {
	if strings.Contains(c.Program, "/") {
		path = c.Program
		if !filepath.IsAbs(path) && c.WorkingDirectory != "" {
			path = filepath.Join(c.WorkingDirectory, path)
		}
		code, err = checkProgram(files, c.Program, path)
		return path, code, err
	}
	search := "/usr/local/bin:/usr/bin:/bin" // the default of shells
	for _, v := range c.Env {
		if value, ok := strings.CutPrefix(v, "PATH="); ok {
			search = value
		}
	}
	for _, dir := range filepath.SplitList(search) {
		if !filepath.IsAbs(dir) {
			continue // a program in a relative directory may be there by accident, or planted
		}
		path = filepath.Join(dir, c.Program)
		if info, err := files.Stat(path); err == nil && info.Mode().IsRegular() && files.MayExecute(path) {
			return path, 0, nil
		}
	}
	if hint := ShellHint(c.Program); hint != "" {
		return "", CodeNotFound, fmt.Errorf("program %q was not found in PATH%s", c.Program, hint)
	}
	return "", CodeNotFound, fmt.Errorf("program %q was not found in PATH %q of this machine", c.Program, search)
}

func checkProgram(files userpath.FS, name, path string) (code uint32, _ error) {
	info, err := files.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return CodeNotFound, fmt.Errorf("program %q was not found on this machine%s", name, ShellHint(name))
	case err != nil:
		return CodeCannotRun, fmt.Errorf("program %q: %w", name, err)
	case info.IsDir():
		return CodeCannotRun, fmt.Errorf("program %q is a directory", name)
	case !info.Mode().IsRegular():
		return CodeCannotRun, fmt.Errorf("program %q is no regular file", name)
	case !files.MayExecute(path):
		return CodeCannotRun, fmt.Errorf("program %q is not executable", name)
	}
	return 0, nil
}

// ShellHint returns a remedy if the name of a program is meant for a shell, or else "". The remedy
// begins with a semicolon.
func ShellHint(program string) string {
	name, _, isAssignment := strings.Cut(program, "=")
	switch {
	case strings.ContainsAny(program, " \t\n"):
		return "; no shell splits it into words: leave out the quotes, or put sh -c before it"
	case isAssignment && name != "" && !strings.ContainsAny(name, "/-."):
		return "; no shell sets that variable: give it to --env, or put env before it"
	}
	return ""
}
