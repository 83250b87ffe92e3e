package fsm_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"go/scanner"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
)

// Gates are constants, so a test cannot change them. A test that must change them runs itself again
// in a second binary, in whose sources each use of a gate calls fsm.GateAt. It can then force uses
// open or closed, and see whether a golden log notices.

const (
	gatesFile = "rules_log_versions.go"
	// hookedVariable is set in the environment of the second binary.
	hookedVariable = "MUSTER_HOOKED_GATES"

	alwaysOpen   = 0
	alwaysClosed = fsm.MachineVersion + 1
)

// progressLine matches the lines of go test -v about subtests that have not failed.
var progressLine = regexp.MustCompile(`(?m)^ *(=== RUN|--- PASS).*\n`)

func areGatesHooked() bool { return os.Getenv(hookedVariable) != "" }

// rerunWithHookedGates runs the test in the second binary.
func rerunWithHookedGates(t *testing.T) {
	sources, _ := hookedSources(t)
	dir, replace := t.TempDir(), map[string]string{}
	for name, source := range sources {
		replace[name] = filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(replace[name], []byte(source), 0o600))
	}
	index, err := json.Marshal(map[string]any{"Replace": replace})
	require.NoError(t, err)
	overlay := filepath.Join(dir, "overlay.json")
	require.NoError(t, os.WriteFile(overlay, index, 0o600))
	cmd := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-overlay", overlay, "-v", "-timeout=1h", "-run", "^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), hookedVariable+"=1")
	out, err := cmd.CombinedOutput()
	t.Logf("%s", progressLine.ReplaceAll(out, nil))
	require.NoError(t, err)
}

// hookedSources returns the rewritten files of the package by name, and the uses of gates in them.
// Any mention of a gate outside a comment is a use, whatever expression it is in.
func hookedSources(t *testing.T) (sources map[string]string, uses []fsm.GateUse) {
	gates := gateVersions(t)
	names, err := filepath.Glob("*.go")
	require.NoError(t, err)
	sources = map[string]string{}
	for _, name := range names {
		if name == gatesFile || strings.HasSuffix(name, "_test.go") {
			continue
		}
		source, err := os.ReadFile(name)
		require.NoError(t, err)
		file := token.NewFileSet().AddFile(name, -1, len(source))
		var tokens scanner.Scanner
		tokens.Init(file, source, nil, 0)
		var hooked strings.Builder
		copied := 0
		for at, kind, word := tokens.Scan(); kind != token.EOF; at, kind, word = tokens.Scan() {
			if kind != token.IDENT || gates[word] == 0 {
				continue
			}
			use := fsm.GateUse{Place: file.Position(at).String(), Gate: word, Version: gates[word]}
			uses = append(uses, use)
			fmt.Fprintf(&hooked, "%sGateAt(%q, %q, %s)", source[copied:file.Offset(at)], use.Place, word, word)
			copied = file.Offset(at) + len(word)
		}
		sources[name] = hooked.String() + string(source[copied:])
	}
	return sources, uses
}

// gateVersions returns the version of each gate.
func gateVersions(t *testing.T) map[string]uint32 {
	source, err := os.ReadFile(gatesFile)
	require.NoError(t, err)
	gates := map[string]uint32{}
	for _, gate := range regexp.MustCompile(`(?m)^(?:\t|const )(\w+) += version(\d+)`).FindAllStringSubmatch(string(source), -1) {
		version, err := strconv.ParseUint(gate[2], 10, 32)
		require.NoError(t, err)
		gates[gate[1]] = uint32(version)
	}
	delete(gates, "MachineVersion")
	require.NotEmpty(t, gates)
	return gates
}

// A forcing gives some uses of one gate another version.
type forcing struct {
	gate    string
	place   string // empty for all uses
	version uint32 // alwaysOpen or alwaysClosed
}

func (f forcing) covers(use fsm.GateUse) bool {
	return use.Gate == f.gate && (f.place == "" || use.Place == f.place)
}

// breaks reports whether TestGolden would fail for g under the forcing.
func (f forcing) breaks(g *golden) (fails bool) {
	fsm.HookGates(func(use fsm.GateUse) uint32 {
		if f.covers(use) {
			return f.version
		}
		return use.Version
	})
	defer func() {
		if recover() != nil {
			fails = true
		}
	}()
	return g.check() != nil
}

// A surveyed golden passes while no gate is forced, and knows which uses of gates it reaches.
type surveyed struct {
	*golden
	visits map[string][]*visits // by gate
}

// visits counts how often a log reaches a use, under rules that lack its gate and that have it.
type visits struct {
	use           fsm.GateUse
	before, since int
}

// survey checks g, and counts its visits.
func survey(g *golden) (surveyed, error) {
	s := surveyed{g, map[string][]*visits{}}
	byPlace := map[string]*visits{}
	tr := newTracer()
	fsm.HookGates(func(use fsm.GateUse) uint32 {
		v := byPlace[use.Place]
		if v == nil {
			v = &visits{use: use}
			byPlace[use.Place] = v
			s.visits[use.Gate] = append(s.visits[use.Gate], v)
		}
		if tr.state.MachineVersion() < use.Version {
			v.before++
		} else {
			v.since++
		}
		return use.Version
	})
	return s, g.checkWith(tr)
}

// holder returns a golden that fails under the forcing, or nil. A log that reaches none of the
// forced uses cannot fail. To save time, it begins with short logs in which the forcing overrules
// many visits.
func (f forcing) holder(goldens []surveyed) *golden {
	type candidate struct {
		*golden
		rank float64
	}
	var candidates []candidate
	for _, g := range goldens {
		isReached, overruled := false, 0
		for _, v := range g.visits[f.gate] {
			if !f.covers(v.use) {
				continue
			}
			isReached = true
			if f.version == alwaysOpen {
				overruled += v.before
			} else {
				overruled += v.since
			}
		}
		if isReached {
			entries := float64(len(g.log))
			candidates = append(candidates, candidate{g.golden, float64(overruled) / (entries * entries)})
		}
	}
	slices.SortStableFunc(candidates, func(a, b candidate) int { return cmp.Compare(b.rank, a.rank) })
	for _, c := range candidates {
		if f.breaks(c.golden) {
			return c.golden
		}
	}
	return nil
}

// shortcutsFile has a gate and a golden on each line. It only saves time: without it, the search
// for a holder replays most logs many times.
const shortcutsFile = "testdata/gate_shortcuts.list"

// A holderSearch finds the holders of forcings among all goldens.
type holderSearch struct {
	goldens   []*golden
	shortcuts map[string][]string // the goldens to try first, by gate
	surveys   map[*golden]surveyed
}

func newHolderSearch(t *testing.T) *holderSearch {
	s := &holderSearch{goldens: readAllGoldens(t), shortcuts: map[string][]string{}, surveys: map[*golden]surveyed{}}
	list, err := os.ReadFile(shortcutsFile)
	require.NoError(t, err)
	for line := range strings.Lines(string(list)) {
		gate, g, _ := strings.Cut(strings.TrimSpace(line), " ")
		s.shortcuts[gate] = append(s.shortcuts[gate], g)
	}
	return s
}

// find returns a golden that fails under the forcing of a gate of a version. It returns nil only
// after it has considered all goldens.
func (s *holderSearch) find(t *testing.T, f forcing, version uint32) *golden {
	isShortcut := func(g *golden) bool {
		return strings.TrimSuffix(g.name, newerFields) == f.gate || slices.Contains(s.shortcuts[f.gate], g.fullName())
	}
	if g := f.holder(s.survey(t, isShortcut)); g != nil {
		return g
	}
	ownArchive := fmt.Sprintf("v%d.zip", version)
	for _, isOwn := range []bool{true, false} {
		g := f.holder(s.survey(t, func(g *golden) bool { return (g.archive == ownArchive) == isOwn }))
		if g != nil {
			s.shortcuts[f.gate] = append(s.shortcuts[f.gate], g.fullName())
			t.Logf("to save time, add to %s: %s %s", shortcutsFile, f.gate, g.fullName())
			return g
		}
	}
	return nil
}

// survey returns the matching goldens. They must pass, since one that fails anyway would seem to
// hold each gate.
func (s *holderSearch) survey(t *testing.T, matches func(*golden) bool) (all []surveyed) {
	for _, g := range s.goldens {
		if !matches(g) {
			continue
		}
		if s.surveys[g].golden == nil {
			result, err := survey(g)
			require.NoError(t, err, g.fullName())
			s.surveys[g] = result
		}
		all = append(all, s.surveys[g])
	}
	return all
}
