package cgroupfs

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestGroup_IsRemovedAfterAVisit(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ visit, wait time.Duration }{
		"a short one":    {visit: 300 * time.Millisecond, wait: 300 * time.Millisecond},
		"one that hangs": {visit: time.Hour, wait: visitTimeout},
	} {
		dir := t.TempDir()
		g := &Group{Unified: true, Memory: dir, Pids: dir, CPUAcct: dir}
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			time.AfterFunc(c.visit, g.AnnounceVisit())
			require.Empty(t, g.Remove(), name)
			require.InDelta(t, c.wait, time.Since(began), float64(2*time.Millisecond), name)
			require.NoDirExists(t, g.Pids, name)
			time.Sleep(c.visit)
		})
	}
}
