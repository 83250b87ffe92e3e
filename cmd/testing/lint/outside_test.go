package lint

import (
	"bytes"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

// textFiles returns the text files of the tree by their paths from the top, without those that git
// ignores.
func textFiles(t *testing.T) map[string]string {
	t.Helper()
	files, err := readTextFiles()
	require.NoError(t, err)
	return maps.Clone(files)
}

// readTextFiles reads the tree once for all tests.
var readTextFiles = sync.OnceValues(func() (map[string]string, error) {
	files := map[string]string{}
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (name == ".git" || name == ".build" || name == ".muster"):
			return fs.SkipDir
		case !entry.Type().IsRegular() || name == "muster" || name == "member" || strings.HasSuffix(name, ".test"):
			return nil
		}
		content, err := os.ReadFile(filepath.Join(root, name))
		if err == nil && utf8.Valid(content) && !bytes.ContainsRune(content, 0) {
			files[name] = string(content)
		}
		return err
	})
	return files, err
})

var (
	// upward matches a path that begins with "..".
	upward = regexp.MustCompile(`(?:\.\./)+[A-Za-z0-9_][A-Za-z0-9_./-]*`)
	// sections matches a reference to a numbered section. No page of this tree numbers its sections.
	sections = regexp.MustCompile("\u00a7 ?[0-9]+")
)

// placeholder is a path that readers of the SDK's page replace by their own.
const placeholder = "../path/to/muster"

// pointers lists the references of a file to unpublished texts outside the tree.
func pointers(name, text string) []string {
	var out []string
	for _, found := range upward.FindAllString(text, -1) {
		if target := path.Join(path.Dir(name), found); strings.HasPrefix(target, "../") && found != placeholder {
			out = append(out, found)
		}
	}
	return append(out, sections.FindAllString(text, -1)...)
}

// exempt reports whether a file is the license or generated.
func exempt(name string) bool { return name == "LICENSE" || strings.HasSuffix(name, ".pb.go") }

// TestTree_PointsAtNothingOutside: no path leaves the tree. A file may give the address of a public
// page, or name an issue of a library, such as raft#697.
func TestTree_PointsAtNothingOutside(t *testing.T) {
	files := textFiles(t)
	for _, name := range []string{"README.md", "Makefile", ".ci/run", "proto/muster/v1/world.proto", "cmd/testing/lint/outside_test.go"} {
		require.Contains(t, files, name, "the walk misses files")
	}
	for name, text := range files {
		if exempt(name) {
			continue
		}
		for _, found := range pointers(name, text) {
			t.Errorf("%s refers to %s outside the tree; write down here what readers need", name, found)
		}
	}
}

func TestTree_PointsAtNothingOutside_Snippets(t *testing.T) {
	scheme := "https:/" + "/"
	up := ".." + "/"
	for text, want := range map[string]string{
		"see " + scheme + "example.org/page, and so on": "[]",
		"http_requests and raft#697":                    "[]",
		"as " + up + "shared/notes.md says":             "[]",
		"as " + up + up + "shared/notes.md says":        "[" + up + up + "shared/notes.md]",
		"filepath.Join(\"" + up + "..\")":               "[]",
		"replace muster => " + placeholder:              "[]",
		"as \u00a79 says":                               "[\u00a79]",
	} {
		require.Equal(t, want, fmt.Sprint(pointers("deploy/page.md", text)), text)
	}
}
