package inspect

import (
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWatchWrites_ReportsAStoppedReaderOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reports := make(chan time.Time, 3)
		near, far := net.Pipe()
		conn := watchedConn{near, watchWrites(near, func() { reports <- time.Now() })}
		go func() {
			for range 3 {
				_, _ = io.Copy(conn, strings.NewReader("x"))
			}
		}()
		began, short := time.Now(), stallPatience-time.Second
		for _, pause := range []time.Duration{short, 2 * stallPatience, 2 * stallPatience} {
			time.Sleep(pause)
			got, err := io.ReadAll(io.LimitReader(far, 1))
			require.NoError(t, err)
			require.Equal(t, "x", string(got))
		}
		require.Len(t, reports, 1)
		require.Equal(t, short+stallPatience, (<-reports).Sub(began))
	})
}
