package lint

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

// formats has the archives of each release, and in RELEASE.sha256 the checksums of those and of the
// golden files. "make formats" writes them.
const formats = "cmd/internal/e2e/process/testdata/formats"

// firstList is the checksum of the list of 72d4c91, so that no line can vanish with its file.
const firstList = "3fba86d49b0cc052e8689ce05d18daea88e383c5aa6e54bcc35ec0ec21b685ec  " + formats + "/72d4c91.sha256\n"

// moved maps the paths in the list of 72d4c91 to today's, since the list itself never changes.
var moved = strings.NewReplacer(
	"cmd/muster/clustertest/process/", "cmd/internal/e2e/process/",
	"cmd/muster/testdata/", "cmd/internal/cli/testdata/",
)

// thawed returns the files of a list in the form of sha256sum that have changed or vanished.
func thawed(tree fs.FS, list string) (files []string) {
	for line := range strings.Lines(list) {
		sum, name, _ := strings.Cut(strings.TrimSpace(line), "  ")
		if content, err := fs.ReadFile(tree, name); err != nil || fmt.Sprintf("%x", sha256.Sum256(content)) != sum {
			files = append(files, name)
		}
	}
	return files
}

// TestReleases_FilesAreFrozen: the archives and golden files of a release show what it has written,
// so a new binary must never write them again.
func TestReleases_FilesAreFrozen(t *testing.T) {
	tree, frozen := os.DirFS(root), firstList
	lists, _ := fs.Glob(tree, formats+"/*.sha256")
	for _, name := range lists {
		list, err := fs.ReadFile(tree, name)
		require.NoError(t, err)
		frozen += moved.Replace(string(list))
	}
	require.Empty(t, thawed(tree, frozen), "these files of a release have changed or vanished; restore them with git, and mend the code")
	require.NoError(t, fs.WalkDir(tree, formats, func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() && path.Ext(name) != ".sha256" && !strings.Contains(frozen, "  "+name+"\n") {
			t.Errorf("%s is in no list of checksums; add it to RELEASE.sha256", name)
		}
		return err
	}))
}

func TestReleases_FilesAreFrozen_Snippets(t *testing.T) {
	sum := fmt.Sprintf("%x", sha256.Sum256([]byte("released")))
	tree := fstest.MapFS{"same": {Data: []byte("released")}, "changed": {Data: []byte("released\n")}}
	require.Equal(t, []string{"changed", "gone"}, thawed(tree, sum+"  same\n"+sum+"  changed\n"+sum+"  gone\n"))
}
