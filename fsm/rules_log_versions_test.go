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
	"strconv"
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

var ReachedGates = map[string]bool{}

func gateAt(use string, version uint32) uint32 {
	ReachedGates[use] = true
	if use == closedGate {
		return MachineVersion + 1
	}
	return version
}
`

// reachedGatesTest checks each golden log, and prints the uses of gates that the log reaches.
const reachedGatesTest = `package fsm_test

import (
	"fmt"
	"testing"

	"muster/fsm"
)

func TestReachedGates(t *testing.T) {
	forEachGolden(t, func(t *testing.T, g golden) {
		clear(fsm.ReachedGates)
		checkGolden(t, g)
		for use := range fsm.ReachedGates {
			fmt.Println("reached", use, t.Name())
		}
	})
}
`

// reachedLine matches a line of reachedGatesTest: the use, the version of the archive, and the log.
var reachedLine = regexp.MustCompile(`(?m)^reached (\S+) TestReachedGates/v(\d+)\.zip/(\S+)$`)

// A gateUse is one place in the rules that names a released gate.
type gateUse struct {
	place   string // FILE:LINE.N
	version int
}

// TestGates_AreHeldByGoldens closes each use of a released gate in turn, and TestGolden must fail.
// To save time, it replays only the logs that can depend on the use: those that reach it, under the
// gate's version or a later one.
func TestGates_AreHeldByGoldens(t *testing.T) {
	need.Long(t, "check-gates")
	binary, uses := buildWithClosableGates(t)
	require.NotEmpty(t, uses)
	reaching := logsThatReach(t, binary)
	for _, use := range uses {
		t.Run(use.place, func(t *testing.T) {
			t.Parallel()
			for version := use.version; version <= fsm.MachineVersion; version++ {
				// A use in the value of a package variable is evaluated before the first log.
				logs := ".*"
				if byVersion, isReached := reaching[use.place]; isReached {
					logs = strings.Join(byVersion[version], "|")
				}
				if logs != "" && failsWithout(t, binary, use, fmt.Sprintf("^v%d.zip$/^(%s)$", version, logs)) {
					return
				}
			}
			t.Error("no golden log depends on this gate; before a release, add a script that does")
		})
	}
}

// logsThatReach returns a pattern for each log that reaches a use, by the use's place and the log's
// version. All logs must pass while no use is closed.
func logsThatReach(t *testing.T, binary string) map[string]map[int][]string {
	out, err := exec.CommandContext(t.Context(), binary, "-test.run=^TestReachedGates$").CombinedOutput()
	require.NoError(t, err, "%s", reachedLine.ReplaceAll(out, nil))
	logs := map[string]map[int][]string{}
	for _, line := range reachedLine.FindAllStringSubmatch(string(out), -1) {
		place, log := line[1], line[3]
		version, err := strconv.Atoi(line[2])
		require.NoError(t, err)
		if logs[place] == nil {
			logs[place] = map[int][]string{}
		}
		logs[place][version] = append(logs[place][version], regexp.QuoteMeta(log))
	}
	require.NotEmpty(t, logs)
	return logs
}

// failsWithout reports whether one of the matching subtests of TestGolden fails if a use is closed.
func failsWithout(t *testing.T, binary string, use gateUse, subtests string) bool {
	cmd := exec.CommandContext(t.Context(), binary, "-test.run=^TestGolden$/"+subtests, "-test.failfast")
	cmd.Env = append(os.Environ(), "CLOSED_GATE="+use.place)
	out, _ := cmd.CombinedOutput()
	return strings.Contains(string(out), "--- FAIL: TestGolden")
}

// releasedGates returns the version of each gate, except those of the open version, which has no
// goldens yet.
func releasedGates(t *testing.T) map[string]int {
	gates := map[string]int{}
	source, err := os.ReadFile("rules_log_versions.go")
	require.NoError(t, err)
	open := fmt.Sprint(fsm.MachineVersion)
	if _, err := os.Stat(goldenDir + "/v" + open + ".zip"); err == nil {
		open = ""
	}
	for _, gate := range regexp.MustCompile(`(?m)^\t(\w+) += version(\d+)`).FindAllStringSubmatch(string(source), -1) {
		if gate[2] != open {
			gates[gate[1]], err = strconv.Atoi(gate[2])
			require.NoError(t, err)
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
	overlay("reached_gates_test.go", reachedGatesTest)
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
