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

// testCluster is promised although it is in cmd. It must be there to import cmd/internal/node.
const testCluster = "cmd/mustertest"

// raisedVersion matches the report of a constant whose meaning is "the newest version".
var raisedVersion = regexp.MustCompile(`^\./(fsm\.MachineVersion|transport/version\.Current): value changed from \d+ to \d+$`)

// newCall matches the report of a new method in a client that protoc generates. Each new call of
// the API causes one.
var newCall = regexp.MustCompile(`^\./proto/muster/v1/musterv1grpc\.\w+ServiceClient\.\w+: added$`)

// conflicts has the reports in which two releases contradict each other, so that no tree can suit
// both. The later release wins, and the comparison with it still holds these names. The list is
// closed: a later release cannot add a conflict, since it has passed this guard.
var conflicts = []string{
	// v1.1.0 differs from v1.0.0.
	"./system.Keys.OpenEnvironment: added",
	"./system.Sessions.SendNotices: added",
	"./system/webhook.New: changed from func(Source, net/http.RoundTripper, *Counts, github.com/hashicorp/go-hclog.Logger) *Notifier " +
		"to func(Source, Poster, *Counts, github.com/hashicorp/go-hclog.Logger) *Notifier",
	"./transport/server.(*Server).AuthorizeMetrics: changed from func(*muster/transport/mux.Remote, string) *muster/proto/muster/v1.Refusal " +
		"to func(context.Context, *muster/transport/mux.Remote, string) *muster/proto/muster/v1.Refusal",
	"./transport/server.Node.Replayed: removed",
	"./transport/server.Sessions.Execs: added",
	"./transport/server.Sessions.Usage: added",
	// v1.2.0 differs from v1.1.0.
	`./proto/earlier.Release: value changed from "5adcc2c" to "v0.1.0"`,
	"./system.Sessions.Usage: added",
	"./transport/server.Node.Problem: added",
}

// isBreak reports whether a change that apidiff calls incompatible breaks the promise.
func isBreak(change string) bool {
	return !raisedVersion.MatchString(change) && !newCall.MatchString(change) && !slices.Contains(conflicts, change)
}

// exportGo writes the API of all promised packages of a tree to a file.
func exportGo(t *testing.T, tree, file string) {
	tool(t, promisedPart(t, tree), filepath.Join(toolsDir(t), "apidiff"), "-m", "-w", file, "muster")
}

// goChanges reads the output of apidiff, which exits with 0 whatever it finds.
func goChanges(t *testing.T, oldFile, newFile string) (changes []string) {
	apidiff := filepath.Join(toolsDir(t), "apidiff")
	for _, line := range lines(tool(t, ".", apidiff, "-m", "-incompatible", oldFile, newFile)) {
		if change := strings.TrimPrefix(line, "- "); isBreak(change) {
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
	if _, err := os.Stat(filepath.Join(tree, testCluster)); err == nil { // Older releases lack it.
		copyWithImports(t, tree, testCluster, dir)
	}
	return dir
}

// copyWithImports copies a package in cmd to dir, with the packages in cmd that it depends on.
func copyWithImports(t *testing.T, tree, pkg, dir string) {
	for _, imported := range lines(tool(t, tree, "go", "list", "-deps", "./"+pkg)) {
		if path := strings.TrimPrefix(imported, "muster/"); strings.HasPrefix(path, "cmd/") {
			parent := filepath.Join(dir, filepath.Dir(path))
			require.NoError(t, os.MkdirAll(parent, 0o755))
			tool(t, tree, "cp", "-R", path, parent)
		}
	}
}

func TestPromisedPart_HasOnlyTheTestClusterOfCmd(t *testing.T) {
	tree, err := filepath.Abs("../../..")
	require.NoError(t, err)
	dir := promisedPart(t, tree)
	tool(t, dir, "go", "list", "-deps", "./"+testCluster) // fails if an import is missing
	importable := slices.DeleteFunc(lines(tool(t, dir, "go", "list", "./cmd/...")), func(pkg string) bool {
		return strings.Contains(pkg, "/internal/")
	})
	require.Equal(t, []string{"muster/" + testCluster}, importable)
}
