package client

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// The file is written a few times a second at most, and always has the last step in the end.
func TestMember_Progress(t *testing.T) {
	path := filepath.Join(t.TempDir(), "progress")
	t.Setenv("MUSTER_PROGRESS", path)
	t.Setenv("MUSTER_TOKEN", "pass")
	read := func() string {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		return string(text)
	}
	requireSaves := func(want int) {
		text, err := os.ReadFile(path + ".saves")
		require.NoError(t, err)
		require.Len(t, text, want)
	}
	synctest.Test(t, func(t *testing.T) {
		m := &Member{progress: newProgressFile(MemberConfig{Pass: "pass"})}
		for step := range uint64(1001) {
			m.Progress(step)
			if step == 0 {
				synctest.Wait()
				require.Equal(t, "0\n", read(), "the first one does not wait")
			}
		}
		synctest.Wait()
		require.Equal(t, "0\n", read())
		time.Sleep(progressInterval)
		synctest.Wait()
		require.Equal(t, "1000\n", read())
		m.Phase("save")
		require.Equal(t, "1000 save\n", read(), "a save does not wait")
		requireSaves(0)
		m.Progress(1000)
		require.Equal(t, "1000\n", read())
		requireSaves(1)
		m.Phase("test")
		m.progress.flush()
		require.Equal(t, "1000 test\n", read(), "the end of the member does not wait")
		m.Progress(1001)
		time.Sleep(progressInterval)
		synctest.Wait()
		require.Equal(t, "1001\n", read())
		requireSaves(1)
	})

	for _, pass := range []string{"", "another"} {
		m := &Member{progress: newProgressFile(MemberConfig{Pass: pass})}
		m.Progress(7)
		m.Phase("save")
		m.progress.flush()
	}
	require.Equal(t, "1001\n", read(), "a member that is not this rank")
}

func TestPreempted(t *testing.T) {
	t.Setenv("MUSTER_PREEMPTED", "")
	require.False(t, Preempted(), "without Muster")
	path := filepath.Join(t.TempDir(), "preempted")
	t.Setenv("MUSTER_PREEMPTED", path)
	require.False(t, Preempted())
	require.NoError(t, os.WriteFile(path, nil, 0o600))
	require.True(t, Preempted())
}

func BenchmarkMember_Progress(b *testing.B) {
	m := &Member{progress: &progressFile{path: filepath.Join(b.TempDir(), "progress")}}
	for step := uint64(0); b.Loop(); step++ {
		m.Progress(step)
	}
	m.progress.flush()
}

func TestMember_LeavesTheFirstEndingForItsHost(t *testing.T) {
	path := filepath.Join(t.TempDir(), "progress")
	m := &Member{progress: &progressFile{path: path}}
	for _, ending := range []string{"", "canceled by ann: typo", "later"} {
		m.beginStop(&musterv1.StopOrder{Reason: "typo", LogEnding: ending})
	}
	m.stop.limit.Stop()
	text, err := os.ReadFile(path + ".stop")
	require.NoError(t, err)
	require.Equal(t, "canceled by ann: typo", string(text))
}
