package input

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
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

// Join returns the clean path that a path means in an absolute directory. A .. after a symbolic
// link leads to the parent of its target, as it does for ls. Other links stay, since hosts may
// resolve them differently. If only the result of filepath.Join exists, it is that, as it is for
// cd.
func Join(dir, path string) string {
	if !filepath.IsAbs(path) {
		path = dir + "/" + path
	}
	lexical, parts := filepath.Clean(path), strings.Split(path, "/")
	joined := parts[0] + "/"
	for _, part := range parts[1:] {
		if part == ".." && !isSameFile(joined+"/..", filepath.Dir(joined)) {
			target, _ := filepath.EvalSymlinks(joined) // the directory may exist only on the hosts
			joined = cmp.Or(target, joined)
		}
		joined = filepath.Join(joined, part)
	}
	if joined != lexical && !exists(joined) && exists(lexical) {
		return lexical
	}
	return joined
}

// Abs is Join for the working directory.
func Abs(path string) (string, error) {
	if filepath.IsAbs(path) {
		return Join("/", path), nil
	}
	dir, err := os.Getwd()
	return Join(dir, path), err
}

func isSameFile(a, b string) bool {
	first, _ := os.Stat(a)
	second, _ := os.Stat(b)
	return os.SameFile(first, second)
}
