package goodput

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMeasure_KeepsTheLastExecutionOfEachStep(t *testing.T) {
	dir := t.TempDir()
	journal := "0 100 100\n1 105 106\n2 106 109\n0 110 110\n2 112 114\n3 115 116\n"
	require.NoError(t, os.WriteFile(filepath.Join(dir, "journal"), []byte(journal), 0o600))
	r, err := Plan{Steps: 3}.measure(dir)
	require.NoError(t, err)
	require.Equal(t, Result{Attempts: 2, Whole: 16, Useful: 4, Repeated: 3, FirstStart: 5}, r)

	_, err = Plan{Steps: 4}.measure(dir)
	require.ErrorContains(t, err, "3 of its 4 steps")
}
