package images

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/puller"
	"muster/cmd/internal/host/machine"
)

// plant stores an image of 100 bytes for an owner.
func plant(t *testing.T, l *Local, owner string, age time.Duration, boot string) (dir string) {
	entry, err := l.lockEntry(Source{Owner: owner})
	require.NoError(t, err)
	defer unlock(entry)
	note, used := filepath.Join(entry.Name(), noteFile), time.Now().Add(-age)
	require.NoError(t, resetEntry(entry.Name(), Source{}))
	require.NoError(t, writeJSON(note, cacheNote{Result: puller.Result{Bytes: 100}, Boot: boot}))
	require.NoError(t, os.Chtimes(note, used, used))
	return entry.Name()
}

func TestCache_EvictsTheLeastRecentlyUsedThatNoJobHolds(t *testing.T) {
	l, boot := &Local{Dir: t.TempDir(), Bound: 400}, thisMachine.Boot()
	if short, _ := l.shortageWith(nil); short.exists() {
		t.Skip("the temporary directory is nearly full: free some space")
	}
	held, reused := plant(t, l, "held", 4*time.Hour, boot), plant(t, l, "reused", 3*time.Hour, boot)
	old, recent := plant(t, l, "old", 2*time.Hour, boot), plant(t, l, "recent", time.Hour, boot)
	present := func() []bool { return []bool{exists(held), exists(reused), exists(old), exists(recent)} }
	holder, err := lockShared(held)
	require.NoError(t, err)
	defer unlock(holder)
	user, _, err := l.useImage(Source{Owner: "reused"})
	require.NoError(t, err)
	unlock(user)

	require.ErrorContains(t, l.reserve("huge", machine.Space{Bytes: 401}, &meter{}), "--image-cache")
	require.IsType(t, &crowdedError{}, l.reserve("large", machine.Space{Bytes: 301}, &meter{}))
	require.Equal(t, []bool{true, true, true, true}, present(), "a step that cannot fit evicts nothing")
	require.NoError(t, l.reserve("one", machine.Space{Bytes: 100}, &meter{}))
	require.Equal(t, []bool{true, true, false, true}, present())
	require.NoError(t, l.reserve("another", machine.Space{Bytes: 1}, &meter{}))
	require.Equal(t, []bool{true, true, false, false}, present(), "pulls in flight count")
	require.IsType(t, &crowdedError{}, l.reserve("all", machine.Space{Bytes: 400}, &meter{}), "pulls end too")
	require.NoError(t, l.reserve("older", machine.Space{Bytes: 299}, &meter{}, filepath.Base(held)))
	require.Equal(t, []bool{true, false, false, false}, present())
}

func TestCache_DistrustsWhatACrashOrACleanerMayHaveDamaged(t *testing.T) {
	l := &Local{Dir: t.TempDir()}
	unsynced, synced := plant(t, l, "unsynced", 0, "earlier"), plant(t, l, "synced", 0, "earlier")
	require.NoError(t, os.WriteFile(filepath.Join(synced, syncedFile), nil, 0o600))
	cleaned := plant(t, l, "cleaned", 0, thisMachine.Boot())
	require.NoError(t, os.Remove(filepath.Join(cleaned, begunFile)))
	for _, owner := range []string{"unsynced", "cleaned"} {
		_, _, err := l.useImage(Source{Owner: owner})
		require.ErrorIs(t, err, ErrNotCached)
	}
	l.sweep()
	require.Equal(t, []bool{false, false, true}, []bool{exists(unsynced), exists(cleaned), exists(synced)})
}

func TestDriver_ADamagedFileIsNamed(t *testing.T) {
	l := &Local{CDIDirs: []string{t.TempDir()}, NVIDIA: true}
	file := filepath.Join(l.CDIDirs[0], "nvidia.yaml")
	require.NoError(t, os.WriteFile(file, []byte("kind: ["), 0o644))
	_, err := l.readDriver()
	require.ErrorContains(t, err, "cannot use the CDI file "+file)
	l.NVIDIA = false
	_, err = l.readDriver()
	require.NoError(t, err, "other GPUs need no file")
}

func TestCache_CountsAWrittenStepOnlyOnce(t *testing.T) {
	m := &meter{report: func(_, _ uint64) {}}
	g := grant{step: machine.Space{Bytes: 60}, meter: m, remaining: m.remaining()}
	m.advance(45, 60)
	require.EqualValues(t, 15, g.unwrittenBytes())
}

func TestCache_BoundsThePullersOfEachOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, shared := &Local{}, t.TempDir()
		getsTurn := func(dir, owner string) bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			release, err := l.awaitTurn(ctx, dir, owner)
			if err == nil {
				t.Cleanup(release)
			}
			return err == nil
		}
		for range maxPullers {
			require.True(t, getsTurn(t.TempDir(), "ann"))
		}
		require.False(t, getsTurn(t.TempDir(), "ann"))
		require.True(t, getsTurn(shared, "bob"))
		require.False(t, getsTurn(shared, "bob"), "one pull writes to an entry")
	})
}

func TestDriver_TheRemedyNamesTheFileInUse(t *testing.T) {
	l := &Local{CDIDirs: []string{t.TempDir(), t.TempDir()}, NVIDIA: true}
	const stale = `{"cdiVersion": "0.5.0", "kind": "nvidia.com/gpu", "devices": [
		{"name": "all", "containerEdits": {"mounts": [{"hostPath": "/missing/libcuda.so", "containerPath": "/a"}]}}]}`
	for _, dir := range l.CDIDirs {
		require.NoError(t, os.WriteFile(dir+"/nvidia.json", []byte(stale), 0o644))
	}
	_, err := l.readDriver()
	require.ErrorContains(t, err, "--output="+l.CDIDirs[1]+"/nvidia.json")
}

func TestCache_BlobsGetOnlyTheRoomThatImagesLeave(t *testing.T) {
	l, m := &Local{Dir: t.TempDir(), Bound: 100 + blockBytes}, &meter{}
	if short, _ := l.shortageWith(nil); short.exists() {
		t.Skip("the temporary directory is nearly full: free some space")
	}
	image, dir := plant(t, l, "ann", 2*time.Hour, thisMachine.Boot()), l.blobDirOf(Source{Owner: "ann"})
	present := func() []bool { return []bool{exists(image), exists(dir + "/old"), exists(dir + "/new")} }
	require.NoError(t, os.WriteFile(dir+"/old", []byte("old"), 0o600))
	require.NoError(t, os.Chtimes(dir+"/old", time.Time{}, time.Now().Add(-time.Hour)))
	require.NoError(t, os.WriteFile(dir+"/new", []byte("new"), 0o600))
	require.NoError(t, l.reserve("pull", machine.Space{}, m))
	require.Equal(t, []bool{true, false, true}, present())
	require.NoError(t, os.WriteFile(dir+"/too-large", make([]byte, 2*blockBytes), 0o600))
	require.NoError(t, l.reserve("pull", machine.Space{}, m))
	require.NoFileExists(t, dir+"/too-large")
	require.Equal(t, []bool{true, false, true}, present(), "a blob that cannot fit evicts nothing")
	require.NoError(t, l.reserve("pull", machine.Space{Bytes: blockBytes}, m))
	require.Equal(t, []bool{true, false, false}, present())
}
