package compat

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// unpromisedDirs are the directories at the top of a tree whose packages may change.
var unpromisedDirs = []string{"cmd", "deploy"}

// raisedVersion matches the report of a constant whose meaning is "the newest version".
var raisedVersion = regexp.MustCompile(`^\./(fsm\.MachineVersion|transport/version\.Current): value changed from \d+ to \d+$`)

// goChanges compares all importable packages of two trees. It reads the output of apidiff, which
// exits with 0 whatever it finds.
func goChanges(t *testing.T, released, source string) (changes []string) {
	apidiff := filepath.Join(toolsDir(t), "apidiff")
	export := func(tree string) string {
		file := filepath.Join(t.TempDir(), "api")
		tool(t, promisedPart(t, tree), apidiff, "-m", "-w", file, "muster")
		return file
	}
	for _, line := range lines(tool(t, source, apidiff, "-m", "-incompatible", export(released), export(source))) {
		if change := strings.TrimPrefix(line, "- "); !raisedVersion.MatchString(change) {
			changes = append(changes, change)
		}
	}
	return changes
}

// promisedPart returns a copy of a module without unpromisedDirs, so that apidiff finds the
// promised packages by itself. apidiff skips those below a directory "internal".
func promisedPart(t *testing.T, tree string) string {
	dir := t.TempDir()
	entries, err := os.ReadDir(tree)
	require.NoError(t, err)
	for _, entry := range entries {
		name := entry.Name()
		isPromisedDir := entry.IsDir() && !strings.HasPrefix(name, ".") && !slices.Contains(unpromisedDirs, name)
		if isPromisedDir || strings.HasPrefix(name, "go.") || strings.HasSuffix(name, ".go") {
			tool(t, tree, "cp", "-R", name, dir)
		}
	}
	return dir
}
