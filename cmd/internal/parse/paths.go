package parse

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"muster/transport/input"
)

// ReadPath is the Reader of paths on this machine. It expands a leading ~ or $HOME, unless the
// literal path exists and has contents: earlier releases created directories named "~".
func ReadPath(text string) (clean, warning string, err error) {
	clean = input.Path(text)
	switch expanded := input.ExpandHome(text); {
	case clean != expanded:
		warning = fmt.Sprintf("stays ./%s, since that path exists and is not empty; move it to %s, or write ./%[1]s", text, expanded)
	case clean == "~" || strings.HasPrefix(clean, "~/"):
		warning = "stays ./" + text + ", since you have no home directory; set HOME, or give the full path"
	case clean != text && exists(filepath.Dir(text)): // earlier releases would have used the literal path
		warning = movedWarning(text, clean)
	}
	return clean, warning, nil
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func movedWarning(text, clean string) string {
	return fmt.Sprintf("is read as %s, not as ./%s", clean, text)
}

// ReadDirectory reads a path as ReadPath does, but warns of every expansion, since earlier releases
// created the directory under its literal name.
func ReadDirectory(text string) (clean, warning string, err error) {
	clean, warning, err = ReadPath(text)
	if clean != text {
		warning = movedWarning(text, clean)
	}
	return clean, warning, err
}

// ReadRemoteDirectory is the Reader of directories on hosts. The home directory is that of the
// caller, as if a shell had expanded it.
func ReadRemoteDirectory(text string) (clean, warning string, err error) {
	return input.ExpandHome(text), "", nil
}
