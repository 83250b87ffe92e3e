package lint

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// root is the top of the module, relative to this package.
const root = "../../.."

// module is the path of the module.
const module = "muster"

// goFiles lists the module's Go files without tests, as paths from the top.
func goFiles(t *testing.T) []string {
	t.Helper()
	var files []string
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() {
			if name != "." && (skipped(path.Base(name)) || isModule(name)) {
				return fs.SkipDir
			}
			return nil
		}
		if strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, "_test.go") && !skipped(path.Base(name)) {
			files = append(files, name)
		}
		return nil
	})
	require.NoError(t, err)
	return files
}

// skipped reports whether the go tool ignores a file or directory.
func skipped(base string) bool {
	return base == "testdata" || base == "vendor" || strings.HasPrefix(base, ".") || strings.HasPrefix(base, "_")
}

func isModule(dir string) bool {
	_, err := os.Stat(filepath.Join(root, dir, "go.mod"))
	return err == nil
}

func TestGoFiles(t *testing.T) {
	files := goFiles(t)
	require.Subset(t, files, []string{"cmd/testing/lint/doc.go", "fsm/id/doc.go"})
	require.NotContains(t, files, "cmd/testing/lint/tree_test.go")
}

// packages lists the directories of goFiles.
func packages(t *testing.T) []string {
	var dirs []string
	for _, name := range goFiles(t) {
		dirs = append(dirs, path.Dir(name))
	}
	slices.Sort(dirs)
	return slices.Compact(dirs)
}

// TestTree_PackagesSayWhatTheyAreFor: a newcomer finds that in the same file everywhere.
func TestTree_PackagesSayWhatTheyAreFor(t *testing.T) {
	for _, pkg := range packages(t) {
		if match("cmd/internal/**", pkg) {
			assert.FileExists(t, filepath.Join(root, pkg, "doc.go"))
		}
	}
}
