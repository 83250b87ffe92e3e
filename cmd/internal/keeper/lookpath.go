package keeper

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// lookPath finds the program as a shell would, in the PATH that the program itself gets. The code
// goes with the error.
func lookPath(s Spec) (path string, code uint32, err error) {
	if strings.Contains(s.Program, "/") {
		path = s.Program
		if !filepath.IsAbs(path) && s.WorkingDirectory != "" {
			path = filepath.Join(s.WorkingDirectory, path)
		}
		return path, codeOf(path), checkProgram(s.Program, path)
	}
	search := "/usr/local/bin:/usr/bin:/bin" // the default of shells
	for _, v := range s.Env {
		if value, ok := strings.CutPrefix(v, "PATH="); ok {
			search = value
		}
	}
	for _, dir := range filepath.SplitList(search) {
		if !filepath.IsAbs(dir) {
			continue // found by accident, or planted
		}
		if path = filepath.Join(dir, s.Program); checkProgram(s.Program, path) == nil {
			return path, 0, nil
		}
	}
	return "", CodeNotFound, fmt.Errorf("program %q was not found in PATH %q of this machine", s.Program, search)
}

func codeOf(path string) uint32 {
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return CodeNotFound
	}
	return CodeCannotRun
}

func checkProgram(name, path string) error {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("program %q was not found on this machine", name)
	case err != nil:
		return fmt.Errorf("program %q: %w", name, err)
	case info.IsDir():
		return fmt.Errorf("program %q is a directory", name)
	case !mayExecute(path):
		return fmt.Errorf("program %q is not executable", name)
	}
	return nil
}
