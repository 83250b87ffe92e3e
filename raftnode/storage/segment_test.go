package storage

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// Zeros before a later write are damage, so they must keep their place.
func TestReadSegment_DropsOnlyTheLastZeros(t *testing.T) {
	const block = 64 << 10
	written := slices.Concat([]byte{1}, make([]byte, 3*block), []byte{2}, make([]byte, block-2))
	path := filepath.Join(t.TempDir(), "1.wal")
	require.NoError(t, os.WriteFile(path, append(written, make([]byte, block+7)...), 0o600))
	b, read, err := readSegment(path)
	require.NoError(t, err)
	require.True(t, slices.Equal(written, b))
	require.Equal(t, 5*block+7, read)
}
