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

// promisedPackages are the packages all of whose exported names are promised.
var promisedPackages = []string{testCluster, "fsm/id", "proto/muster/v1", "proto/muster/v1/musterv1grpc", "transport/client"}

// promisedNames are promised although the rest of their package is not: image.Pin, with its result.
var promisedNames = []string{"transport/image.Pin", "transport/image.Pinned"}

// testCluster is the only promised package in cmd. It must be there to import cmd/internal/node.
const testCluster = "cmd/mustertest"

// unpromisedDirs are the directories at the top of a tree that apidiff need not read.
var unpromisedDirs = []string{"cmd", "deploy"}

var (
	// changedName matches a report such as "./fsm/id.(*Proc).Rank: removed", without its "(*" and ")".
	changedName = regexp.MustCompile(`^\./([\w/]+)\.(\w+)((?:\.\w+)*).*?: (.*)$`)
	// removedPackage matches the report of a package that has vanished.
	removedPackage = regexp.MustCompile(`^package muster/(\S+): removed$`)
	// newCall matches the report of a new method in a client that protoc generates. Each new call of
	// the API causes one.
	newCall = regexp.MustCompile(`^\./proto/muster/v1/musterv1grpc\.\w+ServiceClient\.\w+: added$`)
)

// isBreak reports whether a change that apidiff calls incompatible breaks the promise. deprecated
// is the result of deprecatedNames for the release. A report of an unknown form counts as a break.
func isBreak(change string, deprecated map[string]bool) bool {
	if m := removedPackage.FindStringSubmatch(change); m != nil {
		hasPromisedName := slices.ContainsFunc(promisedNames, func(name string) bool { return strings.HasPrefix(name, m[1]+".") })
		return hasPromisedName || slices.Contains(promisedPackages, m[1])
	}
	m := changedName.FindStringSubmatch(strings.NewReplacer("(*", "", ").", ".").Replace(change))
	if m == nil {
		return true
	}
	pkg, name, member, what := m[1], m[1]+"."+m[2], m[3], m[4]
	isPromised := slices.Contains(promisedPackages, pkg) || slices.Contains(promisedNames, name)
	mayGo := what == "removed" && deprecated[name+member]
	return isPromised && !mayGo && !newCall.MatchString(change)
}

// exportGo writes the API of the promisedPart of a tree to a file.
func exportGo(t *testing.T, tree, file string) {
	tool(t, promisedPart(t, tree), filepath.Join(toolsDir(t), "apidiff"), "-m", "-w", file, "muster")
}

// goChanges reads the output of apidiff, which exits with 0 whatever it finds.
func goChanges(t *testing.T, released, current api) (changes []string) {
	apidiff, deprecated := filepath.Join(toolsDir(t), "apidiff"), deprecatedNames(t, released.tree)
	for _, line := range lines(tool(t, ".", apidiff, "-m", "-incompatible", released.file, current.file)) {
		if change := strings.TrimPrefix(line, "- "); isBreak(change, deprecated) {
			changes = append(changes, change)
		}
	}
	return changes
}

// promisedPart returns a copy of a module without unpromisedDirs, but with testCluster. apidiff
// checks the types of all packages in a module, which is slow.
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
	copyWithImports(t, tree, testCluster, dir)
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

func TestIsBreak(t *testing.T) {
	deprecated := map[string]bool{"transport/client.Member.AwaitTold": true, "fsm/id.HostID": true}
	for change, want := range map[string]bool{
		"./transport/client.New: removed":                                  true,
		"./transport/client.(*Member).Leave: removed":                      true,
		"./transport/client.(*Member).AwaitTold: removed":                  false,
		"./transport/client.(*Member).AwaitTold: changed from a to b":      true,
		"./fsm/id.HostID: removed":                                         false,
		"./fsm.Limit.IsAmount: removed":                                    false,
		"./transport/image.Pin: removed":                                   true,
		"./transport/image.Pinned.Apply: removed":                          true,
		"./transport/image.ParseMount: removed":                            false,
		"./proto/muster/v1/musterv1grpc.JobServiceClient.FindJob: added":   false,
		"./proto/muster/v1/musterv1grpc.JobServiceClient.FindJob: removed": true,
		"package muster/fsm/id: removed":                                   true,
		"package muster/transport/image: removed":                          true,
		"package muster/fsm: removed":                                      false,
		"a new kind of report":                                             true,
	} {
		require.Equal(t, want, isBreak(change, deprecated), change)
	}
}
