package proc

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRead_BoundsTheCallsThatHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const unused = 1 << 23 // no process has such an id
		r, mount, calls := &Reader{Patience: time.Second}, make(chan int), make(chan int, 100)
		read := func(pid int) bool {
			_, answered := Read(r, pid, func() int { calls <- pid; return <-mount })
			return answered
		}
		require.False(t, read(unused))
		require.False(t, read(unused))
		require.Len(t, calls, 1)
		for i := range 2 * maxOverdue {
			require.False(t, read(unused+i))
		}
		require.Len(t, calls, maxOverdue)
		close(mount)
		synctest.Wait()
		require.True(t, read(unused))
	})
}
