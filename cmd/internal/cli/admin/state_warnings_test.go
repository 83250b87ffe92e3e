package admin

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
)

func TestProgressReader_CopiesEachByteOnce(t *testing.T) {
	var copied strings.Builder
	r := &progressReader{Reader: strings.NewReader("..abcdef"), progress: func(time.Duration) {}, tee: &copied}
	for _, attempt := range []int64{3, 1, 6} {
		_, err := r.Seek(2, io.SeekStart)
		require.NoError(t, err)
		_, err = io.CopyN(io.Discard, r, attempt)
		require.NoError(t, err)
	}
	require.Equal(t, "abcdef", copied.String())
}

func TestWarnIfUnrestorable(t *testing.T) {
	var log strings.Builder
	warnIfUnrestorable(&log, fsm.MaxRestoreBytes)
	require.Empty(t, log.String())
	warnIfUnrestorable(&log, fsm.MaxRestoreBytes+1)
	require.Contains(t, log.String(), "cannot be restored")
}
