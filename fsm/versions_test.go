package fsm_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/fsm"
)

// closableGates wraps each use of a gate. The use that CLOSED_GATE names never applies.
const closableGates = `package fsm

import "os"

var closedGate = os.Getenv("CLOSED_GATE")

func gateAt(use string, version uint32) uint32 {
	if use == closedGate {
		return MachineVersion + 1
	}
	return version
}
`

// A gateUse is one place in the rules that names a released gate.
type gateUse struct {
	place   string // FILE:LINE.N
	version string
}

// TestGates_AreHeldByGoldens closes each use of a released gate in turn, and TestGolden must fail.
func TestGates_AreHeldByGoldens(t *testing.T) {
	need.Long(t, "check-gates")
	binary, uses := buildWithClosableGates(t)
	replay := func(closed gateUse) (string, error) {
		// The logs of earlier versions cannot depend on the gate.
		logs := fmt.Sprintf("-test.run=^TestGolden$/^v[%s-9]", closed.version)
		cmd := exec.CommandContext(t.Context(), binary, logs, "-test.failfast")
		cmd.Env = append(os.Environ(), "CLOSED_GATE="+closed.place)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	out, err := replay(gateUse{version: "1"})
	require.NoError(t, err, out)
	require.NotEmpty(t, uses)
	for _, use := range uses {
		t.Run(use.place, func(t *testing.T) {
			t.Parallel()
			if out, _ := replay(use); !strings.Contains(out, "--- FAIL: TestGolden") {
				t.Error("no golden log depends on this gate; before a release, add a script that does")
			}
		})
	}
}

// releasedGates returns the version of each gate, except those of the open version, which has no
// goldens yet.
func releasedGates(t *testing.T) map[string]string {
	gates := map[string]string{}
	source, err := os.ReadFile("rules_versions.go")
	require.NoError(t, err)
	open := fmt.Sprint(fsm.MachineVersion)
	if _, err := os.Stat(goldenDir + "/v" + open + ".zip"); err == nil {
		open = ""
	}
	for _, gate := range regexp.MustCompile(`(?m)^\t(\w+) += version(\d+)`).FindAllStringSubmatch(string(source), -1) {
		if gate[2] != open {
			gates[gate[1]] = gate[2]
		}
	}
	return gates
}

// buildWithClosableGates returns the binary of these tests, and the uses of released gates.
func buildWithClosableGates(t *testing.T) (binary string, uses []gateUse) {
	dir, replace := t.TempDir(), map[string]string{}
	overlay := func(name, text string) {
		replace[name] = filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(replace[name], []byte(text), 0o600))
	}
	overlay("closable_gates.go", closableGates)
	gates := releasedGates(t)
	released := regexp.MustCompile(`(\.follows\(|since: )(` + strings.Join(slices.Collect(maps.Keys(gates)), "|") + `)\b`)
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
				opening, gate := call[1], call[2]
				use := gateUse{fmt.Sprintf("%s:%d.%d", name, i+1, n+1), gates[gate]}
				lines[i] = strings.Replace(lines[i], call[0], fmt.Sprintf("%sgateAt(%q, %s)", opening, use.place, gate), 1)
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
