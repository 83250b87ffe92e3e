package lint

import (
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// manual is the folder of the pages.
const manual = "deploy/docs"

// namedPage matches the name of a page in running text. Messages of the program write the name of a
// runbook without its folder, as in "(runbook: migrate.md)".
var namedPage = regexp.MustCompile(`(runbook: )?([\w./-]*\w\.md)\b`)

// unknownPages lists the pages that the text of a file names, but that are not among files. A path
// may begin at the top, in the folder of that file, or in the manual. A name without a folder may
// be that of any page.
func unknownPages(file, text string, files map[string]string) []string {
	if !strings.Contains(text, ".md") { // far faster than the pattern
		return nil
	}
	var unknown []string
	for _, m := range namedPage.FindAllStringSubmatch(text, -1) {
		isRunbook, name := m[1] != "", m[2]
		patterns := []string{name, path.Join(path.Dir(file), name), path.Join(manual, name)}
		switch {
		case isRunbook:
			patterns = []string{path.Join(manual, "runbooks", name)}
		case !strings.Contains(name, "/"):
			patterns = append(patterns, path.Join(manual, "*", name))
		}
		if !hasFile(files, patterns) {
			unknown = append(unknown, name)
		}
	}
	return unknown
}

func hasFile(files map[string]string, patterns []string) bool {
	for file := range files {
		for _, pattern := range patterns {
			if ok, _ := path.Match(pattern, file); ok {
				return true
			}
		}
	}
	return false
}

// TestNamedPages_Exist covers messages, alerts, units, manifests, scripts and comments. It leaves
// out tests, which invent names, and pages, whose links have a test of their own.
func TestNamedPages_Exist(t *testing.T) {
	files := textFiles(t)
	for _, file := range []string{"deploy/monitoring/muster-alerts.yml", "raftnode/storage/damage.go"} {
		require.Regexp(t, namedPage, files[file], "the pattern misses the pages that %s names", file)
	}
	for file, text := range files {
		isTest := strings.HasSuffix(file, "_test.go") || strings.Contains(file, "/testdata/")
		if isTest || path.Ext(file) == ".md" {
			continue
		}
		for _, name := range unknownPages(file, text, files) {
			t.Errorf("%s names the page %s, which does not exist", file, name)
		}
	}
}

func TestNamedPages_Exist_Snippets(t *testing.T) {
	files := map[string]string{"README.md": "", "deploy/docs/guides/a.md": "", "deploy/docs/runbooks/b.md": ""}
	for text, want := range map[string][]string{
		"see README.md, a.md and guides/a.md.":           nil,
		"deploy/docs/guides/a.md or ../docs/guides/a.md": nil,
		"cannot read it (runbook: b.md)":                 nil,
		"cannot read it (runbook: a.md)":                 {"a.md"},
		"manual: deploy/docs/a.md":                       {"deploy/docs/a.md"},
		"see gone.md#heading and runbooks/a.md":          {"gone.md", "runbooks/a.md"},
	} {
		require.Equal(t, want, unknownPages("deploy/monitoring/alerts.yml", text, files), text)
	}
}
