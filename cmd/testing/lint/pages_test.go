package lint

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

const designPage = "deploy/docs/internals/design.md"

// pagesOf returns the Markdown files of the tree by their paths from the top.
func pagesOf(t *testing.T) map[string]string {
	t.Helper()
	pages := textFiles(t)
	maps.DeleteFunc(pages, func(name, _ string) bool { return !strings.HasSuffix(name, ".md") })
	require.Greater(t, len(pages), 5, "the walk misses pages")
	return pages
}

// linked is the target of a link to another page, without the heading in it.
var linked = regexp.MustCompile(`\]\(([^)#:]+)(?:#[^)]*)?\)`)

// missing lists the links of a page that lead to no file of the tree below top.
func missing(top, page, text string) []string {
	var out []string
	for _, m := range linked.FindAllStringSubmatch(text, -1) {
		path := filepath.Join(filepath.Dir(page), m[1])
		if _, err := os.Stat(filepath.Join(top, path)); err != nil || !filepath.IsLocal(path) {
			out = append(out, path)
		}
	}
	return out
}

// placed is a list of functions and the file that has them, as design.md writes it.
var placed = regexp.MustCompile("((?:`[\\w.]+`(?:, )?)+) in \\[[^\\]]+\\]\\(([^)]+\\.go)\\)")

// misplaced lists the functions, constants and variables of a page that are not in the file that it
// names.
func misplaced(page, text string, files map[string]string) []string {
	var out []string
	for _, m := range placed.FindAllStringSubmatch(text, -1) {
		file := filepath.Join(filepath.Dir(page), m[2])
		for _, name := range regexp.MustCompile(`[\w.]+`).FindAllString(m[1], -1) {
			receiver, method, isMethod := strings.Cut(name, ".")
			declaration := `(?m)^func ` + name + `[\[(]|^(?:const |var |\t)` + name + ` += `
			if isMethod {
				declaration = `(?m)^func \(\w+ \*?` + receiver + `\) ` + method + `\(`
			}
			if !regexp.MustCompile(declaration).MatchString(files[file]) {
				out = append(out, name+" in "+file)
			}
		}
	}
	return out
}

func TestPages_FunctionsAreWhereTheySay(t *testing.T) {
	files := textFiles(t)
	require.Greater(t, len(placed.FindAllString(files[designPage], -1)), 20, "the pattern misses functions")
	for page, text := range files {
		if strings.HasSuffix(page, ".md") {
			assert.Empty(t, misplaced(page, text, files), page)
		}
	}
}

func TestPages_FunctionsAreWhereTheySay_Snippets(t *testing.T) {
	files := map[string]string{"fsm/a.go": "package fsm\nfunc (s *State) apply() {\nfunc write[A any]() {\n"}
	files["fsm/b.go"] = "package fsm\nconst One = 1\nvar (\n\ttwo = three\n)\n"
	const values = "`One`, `two`, `three` in [b.go](../fsm/b.go)"
	require.Equal(t, []string{"three in fsm/b.go"}, misplaced("docs/a.md", values, files))
	require.Empty(t, misplaced("docs/a.md", "`State.apply`, `write` in [a.go](../fsm/a.go)", files))
	require.Equal(t, []string{"State.write in fsm/a.go", "apply in fsm/a.go"}, misplaced("docs/a.md", "`State.write`, `apply` in [a.go](../fsm/a.go)", files))
}

func TestPages_LinksExist(t *testing.T) {
	for name, text := range pagesOf(t) {
		assert.Empty(t, missing(root, name, text), name)
	}
}

func TestPages_LinksExist_Snippets(t *testing.T) {
	top := t.TempDir()
	require.NoError(t, os.MkdirAll(filepath.Join(top, "there", "below"), 0o755))
	require.Empty(t, missing(top, "README.md", "[x](there), [z](#heading) [y](there#heading)"))
	require.Empty(t, missing(top, "there/page.md", "[x](below) [y](../there/below)"))
	require.Equal(t, []string{"gone", "lost/one"}, missing(top, "README.md", "[x](gone) [x](lost/one)"))
	require.Equal(t, []string{"there/gone"}, missing(top, "there/page.md", "[x](gone#heading)"))
	require.Equal(t, []string{"../" + filepath.Base(top)}, missing(top, "README.md", "[x](../"+filepath.Base(top)+")"))
}

// transition is an arrow of a state diagram, with the state that it leads to.
var transition = regexp.MustCompile(`(?m)^ *\S+ --> (\w+)`)

// undrawn lists the statuses of a world to which no arrow of a page leads.
func undrawn(text string) (statuses []string) {
	drawn := map[string]bool{}
	for _, m := range transition.FindAllStringSubmatch(text, -1) {
		drawn[strings.ToUpper(m[1])] = true
	}
	for number, status := range musterv1.Status_name {
		name := strings.ReplaceAll(strings.TrimPrefix(status, "STATUS_"), "_", "")
		if number != 0 && !drawn[name] {
			statuses = append(statuses, status)
		}
	}
	slices.Sort(statuses)
	return statuses
}

func TestPages_DiagramHasEveryStatus(t *testing.T) {
	text := pagesOf(t)[designPage]
	require.Empty(t, undrawn(text), "add these to the diagram in %s", designPage)

	without := strings.NewReplacer("--> AwaitingCreation", "--> Other", "--> Live", "--> Other").Replace(text)
	require.Equal(t, []string{"STATUS_AWAITING_CREATION", "STATUS_LIVE"}, undrawn(without))
}

// TestReadme_IsShort: details belong on a page below deploy/docs.
func TestReadme_IsShort(t *testing.T) {
	require.LessOrEqual(t, len(strings.Fields(textFiles(t)["README.md"])), 1000)
}

// TestPages_NameReleasesByNumber allows a commit only in the table and in paths.
func TestPages_NameReleasesByNumber(t *testing.T) {
	pages := pagesOf(t)
	row := regexp.MustCompile(`(?m)^\| (v\S+) \| ([0-9a-f]{7})[0-9a-f]* \|`)
	releases := row.FindAllStringSubmatch(pages[manual+"/reference/releases.md"], -1)
	require.NotEmpty(t, releases)
	for _, release := range releases {
		commit := regexp.MustCompile(`[^\w/]` + release[2])
		for name, text := range pages {
			if commit.MatchString(row.ReplaceAllString(text, "")) {
				t.Errorf("%s names the commit %s; write %s", name, release[2], release[1])
			}
		}
	}
}
