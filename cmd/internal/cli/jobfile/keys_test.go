package jobfile

import (
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestKeys_AreInTheManual(t *testing.T) {
	page, err := os.ReadFile("../../../../deploy/docs/reference/job-files.md")
	require.NoError(t, err)
	for name, key := range topKeys() {
		if key.flag == nil || slices.Contains(wholeJobKeys, name) {
			require.Contains(t, string(page), "`"+name+"`")
		}
	}
}
