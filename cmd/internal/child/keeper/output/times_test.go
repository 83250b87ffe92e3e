package output

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTimes_NoFileAtTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "log")
		log, err := openRotating(path, 0)
		require.NoError(t, err)
		fmt.Fprint(log, "a")
		fmt.Fprint(log, "b")
		require.NoFileExists(t, TimesOf(path))
		time.Sleep(markInterval)
		fmt.Fprint(log, "c")
		require.NoError(t, log.Close())
		marks, err := os.ReadFile(TimesOf(path))
		require.NoError(t, err)
		require.Len(t, marks, 2*MarkBytes)
		require.EqualValues(t, 2, marks[MarkBytes])
	})
}

func TestTimes_FollowsNoLink(t *testing.T) {
	target := filepath.Join(t.TempDir(), "target")
	marks := times{path: TimesOf(target)}
	require.NoError(t, os.Symlink(target, marks.path))
	marks.flush()
	require.NoFileExists(t, target)
}
