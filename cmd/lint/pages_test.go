package lint

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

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

// misplaced lists the functions of a page that are not in the file that it names.
func misplaced(page, text string, files map[string]string) []string {
	var out []string
	for _, m := range placed.FindAllStringSubmatch(text, -1) {
		file := filepath.Join(filepath.Dir(page), m[2])
		for _, name := range regexp.MustCompile(`[\w.]+`).FindAllString(m[1], -1) {
			receiver, method, isMethod := strings.Cut(name, ".")
			declaration := `(?m)^func ` + name + `[\[(]`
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
	require.Greater(t, len(placed.FindAllString(files["deploy/docs/internals/design.md"], -1)), 20, "the pattern misses functions")
	for page, text := range files {
		if strings.HasSuffix(page, ".md") {
			require.Empty(t, misplaced(page, text, files), page)
		}
	}
}

func TestPages_FunctionsAreWhereTheySay_Snippets(t *testing.T) {
	files := map[string]string{"fsm/a.go": "package fsm\nfunc (s *State) apply() {\nfunc write[A any]() {\n"}
	require.Empty(t, misplaced("docs/a.md", "`State.apply`, `write` in [a.go](../fsm/a.go)", files))
	require.Equal(t, []string{"State.write in fsm/a.go", "apply in fsm/a.go"}, misplaced("docs/a.md", "`State.write`, `apply` in [a.go](../fsm/a.go)", files))
}

func TestPages_LinksExist(t *testing.T) {
	pages := 0
	for name, text := range textFiles(t) {
		if strings.HasSuffix(name, ".md") {
			pages++
			require.Empty(t, missing(root, name, text), name)
		}
	}
	require.Greater(t, pages, 5, "the walk misses pages")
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

// TestReadme_IsShort: details belong on a page below deploy/docs.
func TestReadme_IsShort(t *testing.T) {
	require.LessOrEqual(t, len(strings.Fields(textFiles(t)["README.md"])), 600)
}
