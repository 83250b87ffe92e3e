package compat

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// toolsVariable names the directory of buf and apidiff. "make check-compat" sets it.
const toolsVariable = "MUSTER_COMPAT_TOOLS"

func toolsDir(t *testing.T) string {
	dir := os.Getenv(toolsVariable)
	if dir == "" {
		t.Skip("needs buf, apidiff and the git history: run make check-compat")
	}
	return dir
}

// A comparison finds the incompatible changes from the tree of a release to another tree. Its tool
// exports the API of each tree to a file, and then compares two files. An export by apidiff checks
// the types of all dependencies, which is slow, so each tree is exported only once.
type comparison struct {
	name    string
	export  func(t *testing.T, tree, file string)
	changes func(t *testing.T, oldFile, newFile string) []string
	remedy  string

	mu       sync.Mutex
	released map[string][]byte // the exported API by release, shared by all tests
}

var comparisons = []*comparison{
	{
		name: "protocol", export: exportProtocol, changes: protocolChanges, released: map[string][]byte{},
		remedy: "restore each number, name and type; mark a field as deprecated, and add its successor under a new number",
	},
	{
		name: "go", export: exportGo, changes: goChanges, released: map[string][]byte{},
		remedy: "restore each package and declaration; mark it as deprecated, and add its successor under a new name",
	},
}

// check returns a failure for each release with which the product is incompatible.
func (c *comparison) check(t *testing.T, p product) (failures []*failure) {
	current := apiFile(t)
	c.export(t, p.source, current)
	for _, release := range releases(t) {
		if breaks := c.changes(t, c.releasedAPI(t, release), current); len(breaks) > 0 {
			failures = append(failures, &failure{release, c.name, breaks, c.remedy})
		}
	}
	return failures
}

// releasedAPI returns a file with the exported API of a release.
func (c *comparison) releasedAPI(t *testing.T, release string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	file := apiFile(t)
	if api, isExported := c.released[release]; isExported {
		require.NoError(t, os.WriteFile(file, api, 0o666))
		return file
	}
	c.export(t, checkOut(t, release), file)
	api, err := os.ReadFile(file)
	require.NoError(t, err)
	c.released[release] = api
	return file
}

// apiFile returns a new path for an export. buf takes the format from its extension.
func apiFile(t *testing.T) string { return filepath.Join(t.TempDir(), "api.binpb") }

func TestCompatible(t *testing.T) {
	t.Parallel()
	toolsDir(t)
	for _, c := range comparisons {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			for _, f := range c.check(t, thisTree(t)) {
				t.Error(f)
			}
		})
	}
}

func exportProtocol(t *testing.T, tree, file string) {
	tool(t, tree, filepath.Join(toolsDir(t), "buf"), "build", "proto", "--output", file)
}

// protocolChanges applies the strictest rules of buf, FILE: the wire, JSON and generated source.
// They are given here, so that no exception in buf.yaml can weaken them.
func protocolChanges(t *testing.T, oldFile, newFile string) []string {
	const rules, foundBreaks = `{"version": "v2", "breaking": {"use": ["FILE"]}}`, 100
	buf := filepath.Join(toolsDir(t), "buf")
	out, err := exec.Command(buf, "breaking", newFile, "--against", oldFile, "--config", rules).CombinedOutput()
	if exit := new(exec.ExitError); errors.As(err, &exit) && exit.ExitCode() == foundBreaks {
		return lines(string(out))
	}
	require.NoError(t, err, "buf breaking: %s", out)
	return nil
}
