package scratch

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/statedir"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
)

func newStore(t *testing.T) *Store {
	t.Setenv("TMPDIR", t.TempDir())
	state, err := statedir.Open(t.TempDir())
	require.NoError(t, err)
	t.Cleanup(func() { _ = state.Close() })
	return New(state, hclog.NewNullLogger())
}

func provide(s *Store, generation uint64) string {
	env, _ := s.Provide(nil, &musterv1.SpawnOrder{Generation: generation, Created: 9, ClusterId: "0123456789abcdef"}, nil)
	return strings.TrimPrefix(env[0], "TMPDIR=")
}

func TestStore_NameWasTaken(t *testing.T) {
	s, elsewhere := newStore(t), t.TempDir()
	dir := provide(s, 1)
	require.NoError(t, os.RemoveAll(filepath.Dir(dir)))
	require.Equal(t, dir, provide(s, 1))
	require.DirExists(t, dir)

	require.NoError(t, os.RemoveAll(filepath.Dir(dir)))
	require.NoError(t, os.Symlink(elsewhere, filepath.Dir(dir)))
	next := provide(s, 1)
	require.Len(t, next, len(dir))
	require.DirExists(t, next)
	require.NoDirExists(t, dir)
}

func TestStore_IgnoresStrayFiles(t *testing.T) {
	s := newStore(t)
	provide(s, 1)
	keys := s.keys()
	require.Len(t, keys, 1)
	for _, name := range []string{"1.2.shm", "notes", keys[0] + shmSuffix} {
		require.NoError(t, os.WriteFile(filepath.Join(s.dir, name), nil, 0o600))
	}
	require.Equal(t, keys, s.keys())
}

func TestStore_DeletesWorldsThatHaveGone(t *testing.T) {
	s := newStore(t)
	const unknown, kept, gone, dropped, running = 0, 1, 2, 3, 6 // the fate is the generation modulo 4
	dirs := map[uint64]string{}
	for _, generation := range []uint64{unknown, kept, gone, dropped, running} {
		dirs[generation] = provide(s, generation)
	}
	_, files := s.Provide(nil, &musterv1.SpawnOrder{Generation: gone, Created: 9, ClusterId: "0123456789abcdef"}, nil)
	require.NoError(t, os.Mkdir(ScriptDir(files), 0o700))
	c := cleaner{Store: s, settled: map[string]bool{}, isUsed: func(generation uint64) bool { return generation == running }}
	c.unknown = map[string]time.Time{}
	c.ask = func(_ context.Context, worlds []*musterv1.LogFatesQuery_World) (*musterv1.LogFates, error) {
		answer := &musterv1.LogFates{}
		for _, w := range worlds {
			answer.Fates = append(answer.Fates, &musterv1.LogFates_Fate{Kind: musterv1.LogFates_Kind(w.Generation % 4)})
		}
		return answer, nil
	}
	require.Equal(t, 5, c.round(t.Context()))
	require.Eventually(t, func() bool { return len(s.keys()) == 3 }, need.Patience, time.Millisecond)
	left, _ := filepath.Glob(os.TempDir() + "/*/*")
	require.ElementsMatch(t, []string{dirs[unknown], dirs[kept], dirs[running]}, left)
	require.Equal(t, 1, c.round(t.Context()), "only the world that still runs is asked about again")

	key := s.keys()[0]
	c.unknown[key] = c.unknown[key].Add(-unknownRetention)
	require.False(t, c.keeps(key, musterv1.LogFates_KIND_UNSPECIFIED))
}
