package fsm_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/fsm"
)

// closableGates replaces State.follows. The use of a gate that CLOSED_GATE names never applies.
const closableGates = `package fsm

import "os"

var closedGate = os.Getenv("CLOSED_GATE")

func (s *State) followsAt(use string, version uint32) bool { return use != closedGate && s.follows(version) }
`

// TestGates_AreHeldByGoldens closes each use of a released gate in turn, and TestGolden must fail.
func TestGates_AreHeldByGoldens(t *testing.T) {
	need.Long(t, "check-gates")
	binary, uses := buildWithClosableGates(t)
	replay := func(closed string) (string, error) {
		cmd := exec.CommandContext(t.Context(), binary, "-test.run=^TestGolden$", "-test.failfast")
		cmd.Env = append(os.Environ(), "CLOSED_GATE="+closed)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	out, err := replay("")
	require.NoError(t, err, out)
	require.NotEmpty(t, uses)
	for _, use := range uses {
		t.Run(use, func(t *testing.T) {
			t.Parallel()
			if out, _ := replay(use); !strings.Contains(out, "--- FAIL: TestGolden") {
				t.Error("no golden log depends on this gate; before a release, add a script that does")
			}
		})
	}
}

// releasedGates returns the gates of all versions but the open one, which has no goldens yet.
func releasedGates(t *testing.T) (gates []string) {
	source, err := os.ReadFile("versions.go")
	require.NoError(t, err)
	open := fmt.Sprint(fsm.MachineVersion)
	if _, err := os.Stat(goldenDir + "/v" + open + ".zip"); err == nil {
		open = ""
	}
	for _, gate := range regexp.MustCompile(`(?m)^\t(\w+) += version(\d+)`).FindAllStringSubmatch(string(source), -1) {
		if gate[2] != open {
			gates = append(gates, gate[1])
		}
	}
	return gates
}

// buildWithClosableGates returns the binary of these tests, and the uses of gates as FILE:LINE.N.
func buildWithClosableGates(t *testing.T) (binary string, uses []string) {
	dir, replace := t.TempDir(), map[string]string{}
	overlay := func(name, text string) {
		replace[name] = filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(replace[name], []byte(text), 0o600))
	}
	overlay("closable_gates.go", closableGates)
	released := regexp.MustCompile(`\.follows\((` + strings.Join(releasedGates(t), "|") + `)\)`)
	names, err := filepath.Glob("*.go")
	require.NoError(t, err)
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		source, err := os.ReadFile(name)
		require.NoError(t, err)
		lines := strings.Split(string(source), "\n")
		for i := range lines {
			for n, call := range released.FindAllStringSubmatch(lines[i], -1) {
				use := fmt.Sprintf("%s:%d.%d", name, i+1, n+1)
				lines[i] = strings.Replace(lines[i], call[0], fmt.Sprintf(".followsAt(%q, %s)", use, call[1]), 1)
				uses = append(uses, use)
			}
		}
		overlay(name, strings.Join(lines, "\n"))
	}
	index, err := json.Marshal(map[string]any{"Replace": replace})
	require.NoError(t, err)
	binary, path := filepath.Join(dir, "fsm.test"), filepath.Join(dir, "overlay.json")
	require.NoError(t, os.WriteFile(path, index, 0o600))
	out, err := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-overlay", path, "-c", "-o", binary, ".").CombinedOutput()
	require.NoError(t, err, "%s", out)
	return binary, uses
}
