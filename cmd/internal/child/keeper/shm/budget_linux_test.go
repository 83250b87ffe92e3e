package shm

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// starvedBudget is that of a keeper that gets no processor, whatever other tests use meanwhile.
func starvedBudget() budget {
	b := newBudget()
	b.cpu += time.Hour
	return b
}

func TestBudget_StretchesOnlyForAStarvedKeeper(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		starved, working := starvedBudget(), newBudget()
		require.Positive(t, working.cpu)
		working.cpu -= 500 * time.Millisecond
		require.True(t, working.allows(searchTimeout))

		time.Sleep(2 * time.Second)
		require.False(t, working.allows(searchTimeout))
		require.True(t, working.allows(proofTimeout))
		require.True(t, starved.allows(searchTimeout))

		time.Sleep(6 * time.Second)
		require.False(t, starved.allows(searchTimeout))
		require.True(t, starved.allows(proofTimeout))

		time.Sleep(2 * time.Second)
		require.False(t, starved.allows(proofTimeout))
	})
}

func TestBudget_StretchesNoWaitForOtherKeepers(t *testing.T) {
	dir := t.TempDir()
	open := func() int {
		f, err := os.Open(dir)
		require.NoError(t, err)
		t.Cleanup(func() { _ = f.Close() })
		return int(f.Fd())
	}
	held, wanted := open(), open()
	synctest.Test(t, func(t *testing.T) {
		first, waiting, late := starvedBudget(), starvedBudget(), starvedBudget()
		require.True(t, first.lock(held))
		require.False(t, waiting.lock(wanted))
		require.Equal(t, 2*time.Second, time.Since(waiting.began).Round(10*time.Millisecond))
		require.False(t, waiting.allows(proofTimeout))

		require.NoError(t, unix.Flock(held, unix.LOCK_UN))
		require.True(t, late.lock(wanted), "a free lock costs no wait")
	})
}
