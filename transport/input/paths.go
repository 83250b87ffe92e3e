package input

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"os/user"
	"strings"
)

// ExpandHome replaces ~, ~USER or $HOME at the beginning of a path, as a shell does. It returns
// the path unchanged if there is no such home directory.
func ExpandHome(path string) string {
	first, _, _ := strings.Cut(path, "/")
	home := ""
	if first == "~" || first == "$HOME" || first == "${HOME}" {
		home = ownHome()
	} else if name, ok := strings.CutPrefix(first, "~"); ok {
		if u, err := user.Lookup(name); err == nil {
			home = u.HomeDir
		}
	}
	if home == "" {
		return path
	}
	return home + path[len(first):]
}

func ownHome() string {
	if home, err := os.UserHomeDir(); err == nil {
		return home
	}
	if u, err := user.Current(); err == nil { // a service may have no HOME
		return u.HomeDir
	}
	return ""
}

// Path is ExpandHome for a path of this machine. Earlier releases created directories named ~, and
// a server must not lose its data. So a path that has contents as it is written stays unchanged.
func Path(path string) string {
	if expanded := ExpandHome(path); expanded != path && !hasContents(path) {
		return expanded
	}
	return path
}

// hasContents reports whether something other than an empty directory is at a path.
func hasContents(path string) bool {
	info, err := os.Stat(path)
	if err != nil || !info.IsDir() {
		return err == nil
	}
	dir, err := os.Open(path)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	defer dir.Close()
	_, err = dir.Readdirnames(1)
	return !errors.Is(err, io.EOF)
}
