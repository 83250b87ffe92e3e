package input

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"
)

// XDG is a variable that names a base directory. The Python package has the same rules.
type XDG string

// The base directories that Muster uses.
const (
	StateHome  XDG = "XDG_STATE_HOME"
	ConfigHome XDG = "XDG_CONFIG_HOME"
)

// Path returns the path of one of Muster's files below the variable; empty if the default applies.
// The specification ignores a relative value. Earlier releases did not, so a file that exists there
// stays in use. Only then is the result relative.
func (x XDG) Path(name string) string {
	base := os.Getenv(string(x))
	if base == "" {
		return ""
	}
	if path := filepath.Join(base, "muster", name); exists(path) {
		return path
	}
	if base = ExpandHome(base); filepath.IsAbs(base) {
		return filepath.Join(base, "muster", name)
	}
	return ""
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// IsRelative reports whether a path is directly in Muster's directory below a relative value.
func (x XDG) IsRelative(path string) bool {
	return path != "" && !filepath.IsAbs(path) && path == x.Path(filepath.Base(path))
}

// warned has the paths that WarnIfRelative has named.
var warned sync.Map

// held has the warnings that HoldWarnings keeps back.
var held struct {
	sync.Mutex
	holders int
	text    string
}

// HoldWarnings keeps back the warnings of WarnIfRelative until release is called, once. It is for a
// command whose result must be its first line.
func HoldWarnings() (release func()) {
	held.Lock()
	defer held.Unlock()
	held.holders++
	return func() {
		held.Lock()
		held.holders--
		held.Unlock()
		printUnlessHeld("")
	}
}

// printUnlessHeld prints the warnings that were kept back and then text, or keeps that back too.
func printUnlessHeld(text string) {
	held.Lock()
	defer held.Unlock()
	held.text += text
	if held.holders == 0 && held.text != "" {
		fmt.Fprint(os.Stderr, held.text)
		held.text = ""
	}
}

// WarnIfRelative prints a warning to standard error, once for each path.
func (x XDG) WarnIfRelative(path string) {
	if !x.IsRelative(path) {
		return
	}
	if _, again := warned.LoadOrStore(path, true); !again {
		printUnlessHeld(fmt.Sprintf(
			"muster: warning: %s is relative, so %s is found only from this directory; set it to an absolute path\n", x, path))
	}
}

// ConfigPath returns the path of a file in the user's configuration of Muster. It is empty for a
// user without a home directory.
func ConfigPath(name string) string {
	dir, err := os.UserConfigDir()
	if runtime.GOOS != "darwin" && runtime.GOOS != "windows" {
		if path := ConfigHome.Path(name); path != "" {
			return path
		}
		dir, err = os.UserHomeDir()
		dir = filepath.Join(dir, ".config")
	}
	if err != nil {
		return ""
	}
	return filepath.Join(dir, "muster", name)
}
