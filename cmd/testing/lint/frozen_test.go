package lint

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

// formats has the archives of each release, and in COMMIT.sha256 the checksums of those and of the
// golden files and lists. "make formats" writes them.
const formats = "cmd/testing/e2e/process/testdata/formats"

// checksums has the checksum of each of those files, so that no line can vanish with its file.
const checksums = "3fba86d49b0cc052e8689ce05d18daea88e383c5aa6e54bcc35ec0ec21b685ec  " + formats + "/72d4c91.sha256\n" +
	"2729bb4eb5194e055e0ad23596db25e39a68c0d74b920e4343461ebdcd2c03bd  " + formats + "/fdcbaa64.sha256\n" +
	"e4a2718b101b13e52a962e4e80f6daa3d6f6a31222784dd178a760a4ec80f025  " + formats + "/0fd74139.sha256\n" +
	"61444ad102e6695cf60219e477558368d43b8ca236781311eb097554a5f8c580  " + formats + "/f53cb5b4.sha256\n" +
	"1827f73fef64ba8002d98ea6954b9730437d9b0f32297f5f18f515b175e4363c  " + formats + "/e02c20e5.sha256\n" +
	"229a824d019942c209516a729cc22a79c93f9f1ae8ed3ab272832151f9d7e224  " + formats + "/53644872.sha256\n" +
	"807261ca70963838f58567ab235c09977aa4e051a3902f478e419475a06cddfa  " + formats + "/1860866f.sha256\n"

// laterChecksums is the same for the files that earlier releases wrote after they were frozen, such
// as the golden logs for the old paths of gates.
const laterChecksums = "6436b4c2f6e4f716cc6388c939562c92ecf8f8619b20d608082814d40bb39dee  " + formats + "/later.sha256\n"

// moved maps the paths in the lists of checksums to today's, since the lists never change.
var moved = strings.NewReplacer(
	"cmd/muster/clustertest/process/", "cmd/testing/e2e/process/",
	"cmd/internal/e2e/", "cmd/testing/e2e/",
	"cmd/compat/", "cmd/testing/compat/",
	"cmd/muster/testdata/", "cmd/internal/cli/testdata/",
)

// retiredList matches the line of a list of names that a release before v1.6.0 had promised. Only
// the stored data of those releases is still promised.
var retiredList = regexp.MustCompile(`(?m)^\w+  cmd/testing/compat/testdata/releases/(72d4c91|fdcbaa64|0fd74139|f53cb5b4|e02c20e5|53644872)/.*\n`)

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
	tree, frozen := os.DirFS(root), checksums+laterChecksums
	lists, _ := fs.Glob(tree, formats+"/*.sha256")
	for _, name := range lists {
		list, err := fs.ReadFile(tree, name)
		require.NoError(t, err)
		frozen += retiredList.ReplaceAllString(moved.Replace(string(list)), "")
	}
	require.Empty(t, thawed(tree, frozen), "these files of a release have changed or vanished; restore them with git, and mend the code")
	require.NoError(t, fs.WalkDir(tree, formats, func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() && !strings.Contains(frozen, "  "+name+"\n") {
			t.Errorf("%s is in no list of checksums; see deploy/docs/internals/checklists.md", name)
		}
		return err
	}))
}

// TestReleases_AllAreFrozen: each release in the manual's table has archives, and from v1.6.0 on
// lists. That with the earlier format has a migration instead.
func TestReleases_AllAreFrozen(t *testing.T) {
	tree := os.DirFS(root)
	table, err := fs.ReadFile(tree, "deploy/docs/reference/releases.md")
	require.NoError(t, err)
	rows := regexp.MustCompile(`(?m)^\| (v[1-9][0-9.]+) \| ([0-9a-f]+) \|`).FindAllStringSubmatch(string(table), -1)
	require.Len(t, rows, strings.Count(checksums, "\n"), "the table must have the frozen releases; make test-upgrade reads its rows")
	for _, row := range rows {
		const list = "cmd/testing/compat/testdata/releases/%s/commands.txt"
		names := []string{formats + "/%s.tar.gz", formats + "/agents/%s.tar.gz"}
		if !retiredList.MatchString(fmt.Sprintf("0  "+list+"\n", row[2])) {
			names = append(names, list)
		}
		for _, name := range names {
			_, err := fs.Stat(tree, fmt.Sprintf(name, row[2]))
			require.NoError(t, err, "%s is not frozen; see deploy/docs/internals/checklists.md", row[1])
		}
	}
}

func TestReleases_FilesAreFrozen_Snippets(t *testing.T) {
	sum := fmt.Sprintf("%x", sha256.Sum256([]byte("released")))
	tree := fstest.MapFS{"same": {Data: []byte("released")}, "changed": {Data: []byte("released\n")}}
	require.Equal(t, []string{"changed", "gone"}, thawed(tree, sum+"  same\n"+sum+"  changed\n"+sum+"  gone\n"))
}
