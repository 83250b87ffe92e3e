package lint

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// promisesPage has a row for each promise. The last cell names its tests: package.TestName, with
// the last part of the package's path, or the path of a script.
const promisesPage = "deploy/docs/internals/promises.md"

var quoted = regexp.MustCompile("`([^`]+)`")

// scripts are the directories of scripts.
var scripts = []string{"fsm/testdata", "cmd/internal/cli/testdata/script"}

// evidence is the set of existing tests and scripts.
type evidence struct {
	tests  map[string][]string // names by package
	script func(path string) bool
}

func (e evidence) has(name string) bool {
	if strings.Contains(name, "/") {
		return slices.Contains(scripts, path.Dir(name)) && path.Ext(name) == ".txt" && e.script(name)
	}
	pkg, test, _ := strings.Cut(name, ".")
	return slices.Contains(e.tests[pkg], test)
}

// checkPromises returns an error for each row without a test, and for each test that is missing.
func checkPromises(text string, e evidence) []error {
	var errs []error
	rows := 0
	for i, line := range strings.Split(text, "\n") {
		if !strings.HasPrefix(line, "|") || strings.HasPrefix(line, "|--") || strings.HasPrefix(line, "| promise ") {
			continue
		}
		rows++
		cells := strings.Split(strings.Trim(line, "| "), "|")
		names := quoted.FindAllStringSubmatch(cells[len(cells)-1], -1)
		if len(cells) < 2 || len(names) == 0 {
			errs = append(errs, fmt.Errorf("line %d names no test: %s", i+1, line))
		}
		for _, name := range names {
			if !e.has(name[1]) {
				errs = append(errs, fmt.Errorf("line %d: there is no %s", i+1, name[1]))
			}
		}
	}
	if rows == 0 {
		errs = append(errs, errors.New("there is no row"))
	}
	return errs
}

// testsOf lists the tests and fuzz tests of the tree by the last part of their package's path.
func testsOf(t *testing.T) map[string][]string {
	t.Helper()
	tests, dirs := map[string][]string{}, map[string]string{}
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && name != "." && skipped(path.Base(name)):
			return fs.SkipDir
		case entry.IsDir() || !strings.HasSuffix(name, "_test.go"):
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		dir, pkg := path.Dir(name), path.Base(path.Dir(name))
		if other, taken := dirs[pkg]; taken && other != dir {
			return fmt.Errorf("%s and %s have the same last part, so package.TestName is ambiguous", other, dir)
		}
		dirs[pkg] = dir
		for _, d := range file.Decls {
			f, ok := d.(*ast.FuncDecl)
			if ok && f.Recv == nil && (strings.HasPrefix(f.Name.Name, "Test") || strings.HasPrefix(f.Name.Name, "Fuzz")) && f.Name.Name != "TestMain" {
				tests[pkg] = append(tests[pkg], f.Name.Name)
			}
		}
		return nil
	})
	require.NoError(t, err)
	return tests
}

// TestPromises: every promise names tests, and all of them exist.
func TestPromises(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(root, promisesPage))
	require.NoError(t, err)
	e := evidence{tests: testsOf(t), script: func(name string) bool {
		_, err := os.Stat(filepath.Join(root, name))
		return err == nil
	}}
	require.Contains(t, e.tests["lint"], "TestPromises")
	for _, err := range checkPromises(string(text), e) {
		t.Errorf("%s: %v", promisesPage, err)
	}
}

// namedTest is a test that a page names, as package.TestName.
var namedTest = regexp.MustCompile("`([a-z][a-z0-9]*\\.(?:Test|Fuzz)[A-Z]\\w*)`")

// unknownTests lists the tests that a page names and that do not exist.
func unknownTests(text string, e evidence) (names []string) {
	for _, m := range namedTest.FindAllStringSubmatch(text, -1) {
		if m[1] != "package.TestName" && !e.has(m[1]) {
			names = append(names, m[1])
		}
	}
	return names
}

// TestPages_TestsExist: a checklist that relies on a test must not outlive that test.
func TestPages_TestsExist(t *testing.T) {
	e := evidence{tests: testsOf(t)}
	for page, text := range pagesOf(t) {
		assert.Empty(t, unknownTests(text, e), "%s names tests that do not exist", page)
	}
}

func TestPages_TestsExist_Snippets(t *testing.T) {
	e := evidence{tests: map[string][]string{"fsm": {"TestA"}}}
	require.Empty(t, unknownTests("`fsm.TestA`, `fsm.State`, `TestB` and `inprocess.Tests`", e))
	require.Equal(t, []string{"fsm.TestB", "id.FuzzA"}, unknownTests("`fsm.TestB` and `id.FuzzA`", e))
}

func TestPromises_Snippets(t *testing.T) {
	e := evidence{
		tests:  map[string][]string{"fsm": {"TestA", "TestAB"}, "id": {"FuzzX"}},
		script: func(name string) bool { return name == "fsm/testdata/a.txt" || name == "fsm/a.txt" },
	}
	for row, problem := range map[string]string{
		"| it is so | `fsm.TestA` |":                                   "",
		"| it is so | `fsm.TestA`, `id.FuzzX`, `fsm/testdata/a.txt` |": "",
		"| it is so | |":                         "names no test",
		"| it is `fsm.TestA` | |":                "names no test",
		"| it is so |":                           "names no test",
		"| it is so | `fsm.TestC` |":             "there is no fsm.TestC",
		"| it is so | `fsm.TestA`, `id.TestA` |": "there is no id.TestA",
		"| it is so | `TestA` |":                 "there is no TestA",
		"| it is so | `fsm/testdata/b.txt` |":    "there is no fsm/testdata/b.txt",
		"| it is so | `fsm/a.txt` |":             "there is no fsm/a.txt",
	} {
		errs := checkPromises("# Promises\n\n| promise | held by |\n|---|---|\n"+row, e)
		if problem == "" {
			require.Empty(t, errs, row)
			continue
		}
		require.Len(t, errs, 1, row)
		require.ErrorContains(t, errs[0], problem)
	}
	require.Len(t, checkPromises("| promise | held by |\n|---|---|\n", e), 1, "a table without rows")
}
