package lint

import (
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const environmentPage = "deploy/docs/reference/environment.md"

// forContributors are the directories whose variables only serve tests and benchmarks.
var forContributors = []string{"cmd/testing/", "cmd/internal/bench/"}

var (
	variableName = regexp.MustCompile(`\bMUSTER_[A-Z][A-Z0-9_]*`)
	// quotedVariable matches a variable that code reads or sets, but not one in a comment or message.
	quotedVariable = regexp.MustCompile(`["'](` + variableName.String() + `)["'=]`)
	// firstCell matches the first cell of a table row, where the page defines variables.
	firstCell = regexp.MustCompile(`(?m)^\|[^|\n]*`)
)

// isProduct reports whether a file is part of the command, the Go SDK or the Python package.
func isProduct(name string) bool {
	if path.Ext(name) == ".py" {
		return path.Dir(name) == "deploy/python/muster"
	}
	contains := func(dir string) bool { return strings.HasPrefix(name, dir) }
	return path.Ext(name) == ".go" && !strings.HasSuffix(name, "_test.go") && !slices.ContainsFunc(forContributors, contains)
}

// usedVariables returns the MUSTER_ variables that the product reads or sets, sorted.
func usedVariables(files map[string]string) []string {
	used := map[string]bool{}
	for name, text := range files {
		if !isProduct(name) {
			continue
		}
		for _, m := range quotedVariable.FindAllStringSubmatch(text, -1) {
			used[m[1]] = true
		}
	}
	return slices.Sorted(maps.Keys(used))
}

// listedVariables returns the MUSTER_ variables that have a row in a page, sorted.
func listedVariables(page string) []string {
	listed := variableName.FindAllString(strings.Join(firstCell.FindAllString(page, -1), " "), -1)
	slices.Sort(listed)
	return slices.Compact(listed)
}

func TestEnvironment_PageListsAllVariables(t *testing.T) {
	files := textFiles(t)
	used := usedVariables(files)
	require.Contains(t, used, "MUSTER_SERVERS", "the walk misses code")
	require.Equal(t, used, listedVariables(files[environmentPage]), "the code (-) and %s (+) differ", environmentPage)
}

func TestEnvironment_PageListsAllVariables_Snippets(t *testing.T) {
	require.Equal(t, []string{"MUSTER_PYTHON", "MUSTER_READ", "MUSTER_SET"}, usedVariables(map[string]string{
		"cmd/a.go":                  `os.Getenv("MUSTER_READ"); env = append(env, "MUSTER_SET=1") // MUSTER_COMMENT`,
		"cmd/a_test.go":             `os.Getenv("MUSTER_TEST")`,
		"cmd/testing/testrun/a.go":  `os.Getenv("MUSTER_LONG")`,
		"deploy/python/muster/a.py": `os.environ.get('MUSTER_PYTHON')`,
	}))
	page := "`MUSTER_PROSE`\n| `MUSTER_B`, `MUSTER_A` | as `MUSTER_OTHER` |\n| `MUSTER_A` | again |\n"
	require.Equal(t, []string{"MUSTER_A", "MUSTER_B"}, listedVariables(page))
}
