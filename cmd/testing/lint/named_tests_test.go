package lint

import (
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	// namedTest matches a test that a page names, with the last part of its package's path, or the
	// path of a script.
	namedTest    = regexp.MustCompile("`([a-z][a-z0-9]*\\.(?:Test|Fuzz)[A-Z]\\w*|[\\w/]+/testdata/[a-z0-9_/]+\\.txt)`")
	declaredTest = regexp.MustCompile(`(?m)^func ((?:Test|Fuzz)\w+)\(\w+ \*testing\.[TF]\)`)
)

// unknownTests lists the tests and scripts that pages name and that do not exist.
func unknownTests(files map[string]string) (unknown []string) {
	known := map[string]bool{"package.TestName": true} // pages explain the notation with it
	for name, text := range files {
		known[name] = true
		if strings.HasSuffix(name, "_test.go") {
			for _, m := range declaredTest.FindAllStringSubmatch(text, -1) {
				known[path.Base(path.Dir(name))+"."+m[1]] = true
			}
		}
	}
	for name, text := range files {
		if path.Ext(name) != ".md" {
			continue
		}
		for _, m := range namedTest.FindAllStringSubmatch(text, -1) {
			if !known[m[1]] {
				unknown = append(unknown, name+": "+m[1])
			}
		}
	}
	return unknown
}

// TestPages_TestsExist: a guarantee or a checklist that relies on a test must not outlive it.
func TestPages_TestsExist(t *testing.T) {
	assert.Empty(t, unknownTests(textFiles(t)), "pages name tests that do not exist")
}

func TestPages_TestsExist_Snippets(t *testing.T) {
	require.Equal(t, []string{"bad.md: fsm.TestB", "bad.md: id.FuzzA", "bad.md: fsm/testdata/b.txt"}, unknownTests(map[string]string{
		"fsm/a_test.go":      "func TestA(t *testing.T) {}\nfunc FuzzA(f *testing.F) {}\n// func TestB(t *testing.T) {}\n",
		"fsm/testdata/a.txt": "",
		"good.md":            "`fsm.TestA`, `fsm.FuzzA`, `fsm/testdata/a.txt`, `fsm.State`, `TestB` and `inprocess.Tests`",
		"bad.md":             "`fsm.TestB`, `id.FuzzA` and `fsm/testdata/b.txt`",
	}))
}
