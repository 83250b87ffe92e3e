package compat

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// releasesDir has a directory of lists for each release, named by its commit.
const releasesDir = "testdata/releases"

// firstRelease is v1.6.0. Programs that were written for earlier releases have no promise.
const firstRelease = "1860866f"

func releases(t *testing.T) (names []string) {
	entries, err := os.ReadDir(releasesDir)
	require.NoError(t, err)
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	require.Contains(t, names, firstRelease, "the lists of a release are never deleted")
	return names
}

// A failure is what one guard misses of one release.
type failure struct {
	release, guard string
	breaks         []string
	remedy         string
}

func (f *failure) String() string {
	return fmt.Sprintf("%s: this has vanished or changed since the release %s, and its users depend on it:\n\t%s\nTo mend it, %s.\n"+
		"Do not edit cmd/testing/compat/%s; see cmd/testing/compat/doc.go.", f.guard, f.release, strings.Join(f.breaks, "\n\t"), f.remedy, releasesDir)
}

// lines returns the lines of a text that are not empty.
func lines(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == '\n' })
}
