package archive

import (
	"fmt"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

// The Python package packs archives too. process.TestPython compares the files that arrive.
func TestPython_HasTheSameLimits(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile("../../deploy/python/muster/_archive.py")
	require.NoError(t, err)
	require.Contains(t, string(source), fmt.Sprintf("MAX_ENTRIES, MAX_NAME_BYTES, MAX_PATH, MAX_ELEMENT = %d_%03d, %d << 20, %d, %d\n",
		MaxEntries/1000, MaxEntries%1000, maxNameBytes>>20, maxPath, maxElement))
	require.Contains(t, string(source), fmt.Sprintf("CREDENTIAL = re.compile(%q)\n", credential()))
}
