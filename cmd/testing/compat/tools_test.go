package compat

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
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

// A comparison returns the incompatible changes from the tree of a release to another tree.
type comparison struct {
	name    string
	changes func(t *testing.T, released, source string) []string
	remedy  string
}

var comparisons = []comparison{
	{"protocol", protocolChanges, "restore each number, name and type; mark a field as deprecated, and add its successor under a new number"},
	{"go", goChanges, "restore each package and declaration; mark it as deprecated, and add its successor under a new name"},
}

// check returns a failure for each release with which the product is incompatible.
func (c comparison) check(t *testing.T, p product) (failures []*failure) {
	for _, release := range releases(t) {
		if breaks := c.changes(t, checkOut(t, release), p.source); len(breaks) > 0 {
			failures = append(failures, &failure{release, c.name, breaks, c.remedy})
		}
	}
	return failures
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

// protocolChanges applies the strictest rules of buf, FILE: the wire, JSON and generated source.
// They are given here, so that no exception in buf.yaml can weaken them.
func protocolChanges(t *testing.T, released, source string) []string {
	const rules, foundBreaks = `{"version": "v2", "breaking": {"use": ["FILE"]}}`, 100
	buf, dir := filepath.Join(toolsDir(t), "buf"), t.TempDir()
	old, now := filepath.Join(dir, "old.binpb"), filepath.Join(dir, "now.binpb")
	tool(t, released, buf, "build", "proto", "--output", old)
	tool(t, source, buf, "build", "proto", "--output", now)
	out, err := exec.Command(buf, "breaking", now, "--against", old, "--config", rules).CombinedOutput()
	if exit := new(exec.ExitError); errors.As(err, &exit) && exit.ExitCode() == foundBreaks {
		return lines(string(out))
	}
	require.NoError(t, err, "buf breaking: %s", out)
	return nil
}
