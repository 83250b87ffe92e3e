package logs

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestStore_FollowsNoLinkOfAUser(t *testing.T) {
	t.Parallel()
	store, target := Store{Dir: t.TempDir()}, t.TempDir()
	require.NoError(t, os.Chmod(store.Dir, os.ModeSticky|0o777))
	require.NoError(t, os.Mkdir(filepath.Join(target, "1.a"), 0o700))
	require.NoError(t, os.Symlink(target, filepath.Join(store.Dir, "w")))
	if err := os.Lchown(filepath.Join(store.Dir, "w"), 42001, -1); err != nil {
		t.Skip("run it as root:", err)
	}
	_, _, err := store.Open(&musterv1.SpawnOrder{Proc: &musterv1.ProcRef{World: "w"}, Generation: 1, ClusterId: "a", Created: 1})
	require.ErrorIs(t, err, ErrNameTaken)
	store.Close("w")
	written, _ := filepath.Glob(target + "/*/*")
	require.Empty(t, written)
}
