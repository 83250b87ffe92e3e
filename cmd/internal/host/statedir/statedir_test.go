package statedir

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func TestStateDir_OneAgentAtATime(t *testing.T) {
	path := filepath.Join(t.TempDir(), "not", "there", "yet")
	first, err := Open(path)
	require.NoError(t, err)
	_, err = Open(path)
	require.ErrorContains(t, err, fmt.Sprintf("another agent (pid %d) uses %s", os.Getpid(), path))
	require.ErrorContains(t, err, "--state-dir")

	key := first.Key()
	require.Len(t, key, 32)
	require.NoError(t, first.Close())
	again, err := Open(path)
	require.NoError(t, err)
	defer again.Close()
	require.Equal(t, key, again.Key(), "an agent that comes back has another key, and is refused its ranks")
	require.NotEqual(t, key, openStateDir(t).Key())
}

func TestStateDir_CannotBeWritten(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	_, err := Open(file)
	require.ErrorContains(t, err, "give one that can be written with --state-dir")
}

// A later agent finds what an earlier one accepted, and not what the cluster knows to have ended.
func TestStateDir_KeepsOrders(t *testing.T) {
	dir := openStateDir(t)
	rank := func(order uint64) *client.Rank {
		return &client.Rank{Number: order, Order: &musterv1.SpawnOrder{Generation: order, Pass: "secret"}}
	}
	for _, order := range []uint64{12, 7, 9} {
		require.NoError(t, dir.Keep(rank(order)))
	}
	dir.Forget(9)
	// An agent that was killed while it kept an order never accepted it.
	require.NoError(t, os.MkdirAll(dir.RankDir(13), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(dir.RankDir(13), orderFile+".new"), []byte("cut"), 0o600))

	orders, err := dir.Orders()
	require.NoError(t, err)
	require.Len(t, orders, 2)
	for i, want := range []uint64{7, 12} {
		require.True(t, proto.Equal(&musterv1.Order{Id: want, What: &musterv1.Order_Spawn{Spawn: rank(want).Order}}, orders[i]))
	}
	require.NoDirExists(t, dir.RankDir(13))
	info, err := os.Stat(filepath.Join(dir.RankDir(7), orderFile))
	require.NoError(t, err)
	require.Zero(t, info.Mode().Perm()&0o077, "others can read the pass of a rank")
}

// The cluster refuses every session of a host that holds an order without a world.
func TestStateDir_DropsOrdersThatACrashHasEmptied(t *testing.T) {
	dir := openStateDir(t)
	onlyNumber, err := proto.Marshal(&musterv1.Order{Id: 7})
	require.NoError(t, err)
	for _, left := range [][]byte{nil, make([]byte, 100), onlyNumber} {
		require.NoError(t, os.MkdirAll(dir.RankDir(7), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(dir.RankDir(7), orderFile), left, 0o600))
		orders, err := dir.Orders()
		require.NoError(t, err)
		require.Empty(t, orders)
		require.NoDirExists(t, dir.RankDir(7))
	}
}

func TestNoStateDir_NeedsNoDisk(t *testing.T) {
	dir := None()
	require.Len(t, dir.Key(), 32)
	require.NoError(t, dir.Keep(&client.Rank{Number: 1, Order: &musterv1.SpawnOrder{}}))
	orders, err := dir.Orders()
	require.NoError(t, err)
	require.Empty(t, orders)
	dir.Forget(1)
	require.NoError(t, dir.Close())
}

func TestNoStateDir_RemovesAbandonedDirectories(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	create := func() (*Dir, string) {
		state := None()
		t.Cleanup(state.RemoveTemp)
		dir, err := state.TempDir(1)
		require.NoError(t, err)
		require.NoError(t, os.Chtimes(filepath.Dir(dir), time.Time{}, time.Now().Add(-time.Hour)))
		return state, dir
	}
	_, used := create()
	killed, abandoned := create()
	require.NoError(t, killed.temp.Close())
	create()
	require.DirExists(t, used)
	require.NoDirExists(t, filepath.Dir(abandoned))
}

func TestStateDir_CopyIsNoOriginal(t *testing.T) {
	t.Parallel()
	state := openStateDir(t)
	require.False(t, state.IsOriginal(state.LastJoin()))
	state.NoteJoin(LastJoin{Name: "a", Servers: []string{"n1:7380"}})
	require.True(t, state.IsOriginal(state.LastJoin()))

	path := filepath.Join(t.TempDir(), "copy")
	require.NoError(t, os.CopyFS(path, os.DirFS(state.path)))
	copied, err := Open(path)
	require.NoError(t, err)
	defer copied.Close()
	require.Equal(t, "a", copied.LastJoin().Name)
	require.False(t, copied.IsOriginal(copied.LastJoin()))
}

func TestOpen_DamagedKeyNamesItsRemedy(t *testing.T) {
	dir := t.TempDir()
	key := filepath.Join(dir, "key")
	require.NoError(t, os.WriteFile(key, []byte("673a\xe6eb9\n"), 0o600))
	_, err := Open(dir)
	require.ErrorContains(t, err, key+" is damaged; delete it")
}
