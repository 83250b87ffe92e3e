package keeper

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestStatus_HasOneRecordForTheStartAndOneForTheEnd(t *testing.T) {
	s := run(t, "echo hello; exit 3")
	reported := s.end()

	text, err := os.ReadFile(filepath.Join(s.spec.Dir, statusFile))
	require.NoError(t, err)
	records, found := strings.CutPrefix(string(text), string(statusLine(s.spec.Dir, Status{})))
	require.True(t, found, "a new directory begins with an empty status: %s", text)
	require.Equal(t, 2, strings.Count(records, "\n"), records)

	stored, err := readStatus(s.spec.Dir)
	require.NoError(t, err)
	require.EqualValues(t, 3, stored.Code)
	require.Equal(t, reported, stored, "the next agent must read what this one was told")
}
