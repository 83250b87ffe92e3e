package compat

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

var freeze = flag.String("freeze", "", "commit of a new release, whose lists TestFreeze writes")

// A surface is a set of entries, each one a line of a list.
type surface map[string]bool

func (s surface) add(format string, args ...any) { s[fmt.Sprintf(format, args...)] = true }

// A guard holds one list. Its function observes a product. It gets the entries of the releases only
// in order to try those that the product may have hidden.
type guard struct {
	name    string
	observe func(t *testing.T, p product, released []string) surface
	remedy  string
}

// The slowest guards come first.
var guards = []guard{
	{"json", observeJSON, "print each key again with the same type, and put its successor beside it"},
	{"metrics", observeMetrics, "serve each series again, and put its successor beside it"},
	{"variables", observeVariables, "set or read each variable as before, and put its successor beside it"},
	{"exit-codes", observeExitCodes, "exit with the same code in each of these cases"},
	{"options", observeOptions, "accept each name again, beside its successor"},
	{"commands", observeCommands, "keep each old name as an alias or a hidden flag, with its type and shorthand"},
	{"job-files", observeJobFiles, "accept each key again with the same meaning, beside its successor"},
	{"routes", observeRoutes, "serve each route again, and put its successor beside it"},
	{"python", observePython, "keep each name and parameter; a new parameter needs a default and comes last"},
}

func (g guard) file(release string) string { return filepath.Join(releasesDir, release, g.name+".txt") }

// withdrawn has the released entries that no manual has shown, and that served only releases which
// are no longer supported. The changelog must name each.
var withdrawn = surface{
	"requeue.yaml: .keepJobRestart = true": true, // it told the SDK how to treat servers of v1.1.0
}

// list returns the promised entries of a release. One that is older than the guard has none.
func (g guard) list(t *testing.T, release string) []string {
	text, err := os.ReadFile(g.file(release))
	if !errors.Is(err, fs.ErrNotExist) {
		require.NoError(t, err)
	}
	return slices.DeleteFunc(lines(string(text)), func(entry string) bool { return withdrawn[entry] })
}

// released returns the entries of all releases.
func (g guard) released(t *testing.T) (entries []string) {
	for _, release := range releases(t) {
		entries = append(entries, g.list(t, release)...)
	}
	return entries
}

// check returns a failure for each release of which the product lacks something.
func (g guard) check(t *testing.T, p product) (failures []*failure) {
	released := g.released(t)
	require.NotEmpty(t, released, "no release has a list %s.txt; restore it from the git history", g.name)
	found := g.observe(t, p, released)
	for _, release := range releases(t) {
		vanished := slices.DeleteFunc(g.list(t, release), func(entry string) bool { return found[entry] })
		if len(vanished) > 0 {
			failures = append(failures, &failure{release, g.name, vanished, g.remedy})
		}
	}
	return failures
}

func TestNothingVanishes(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for _, g := range guards {
		t.Run(g.name, func(t *testing.T) {
			t.Parallel()
			for _, f := range g.check(t, thisTree(t)) {
				t.Error(f)
			}
		})
	}
}

// TestFreeze writes the lists of a new release from its own tree. The guards do not get the entries
// of earlier releases, so the lists have nothing that the release hides.
func TestFreeze(t *testing.T) {
	if *freeze == "" {
		t.Skip("only for a new release: run make freeze-surface RELEASE=NUMBER")
	}
	p := build(t, checkOut(t, *freeze))
	for _, g := range guards {
		t.Run(g.name, func(t *testing.T) {
			t.Parallel()
			if _, err := os.Stat(g.file(*freeze)); err == nil {
				t.Skipf("%s exists, and is never made again", g.file(*freeze))
			}
			entries := slices.Sorted(maps.Keys(g.observe(t, p, nil)))
			require.False(t, t.Failed(), "the list would be incomplete")
			require.NoError(t, os.MkdirAll(filepath.Dir(g.file(*freeze)), 0o777))
			require.NoError(t, os.WriteFile(g.file(*freeze), []byte(strings.Join(entries, "\n")+"\n"), 0o666))
		})
	}
}
