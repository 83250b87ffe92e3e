package compat

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// toolsVariable names the directory of buf and apidiff. The make targets set it.
const toolsVariable = "MUSTER_COMPAT_TOOLS"

func toolsDir(t *testing.T) string {
	dir := os.Getenv(toolsVariable)
	if dir == "" {
		t.Skip("needs buf, apidiff and the git history: run make check-compat check-planted")
	}
	return dir
}

// A comparison finds the incompatible changes from the tree of a release to another tree. Its tool
// exports the API of each tree to a file, and then compares two files.
type comparison struct {
	name    string
	export  func(t *testing.T, tree, file string)
	changes func(t *testing.T, released, current api) []string
	remedy  string
}

// An api is a tree with its exported file.
type api struct{ tree, file string }

var comparisons = []comparison{
	{
		name: "protocol", export: exportProtocol, changes: protocolChanges,
		remedy: "restore each number, name and type; mark a field as deprecated, and add its successor under a new number",
	},
	{
		name: "go", export: exportGo, changes: goChanges,
		remedy: "restore each package and declaration; mark it as deprecated, and add its successor under a new name",
	},
}

// check returns a failure for each release with which the product is incompatible.
func (c comparison) check(t *testing.T, p product) (failures []*failure) {
	current := c.apiOf(t, p.source)
	for _, release := range releases(t) {
		if breaks := c.changes(t, c.apiOf(t, checkOut(t, release)), current); len(breaks) > 0 {
			failures = append(failures, &failure{release, c.name, breaks, c.remedy})
		}
	}
	return failures
}

func (c comparison) apiOf(t *testing.T, tree string) api {
	file := filepath.Join(t.TempDir(), "api.binpb") // buf takes the format from the extension
	c.export(t, tree, file)
	return api{tree, file}
}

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
func protocolChanges(t *testing.T, released, current api) []string {
	const rules, foundBreaks = `{"version": "v2", "breaking": {"use": ["FILE"]}}`, 100
	buf := filepath.Join(toolsDir(t), "buf")
	out, err := exec.Command(buf, "breaking", current.file, "--against", released.file, "--config", rules).CombinedOutput()
	if exit := new(exec.ExitError); errors.As(err, &exit) && exit.ExitCode() == foundBreaks {
		return lines(string(out))
	}
	require.NoError(t, err, "buf breaking: %s", out)
	return nil
}
