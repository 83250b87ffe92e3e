package admin

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/cli/base"
	"muster/transport/client"
)

// TestIdleTimeout_RestartsWithProgress: a slow transfer may take any time. It ends exactly one
// timeout after its last progress.
func TestIdleTimeout_RestartsWithProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, progress, cancel := withIdleTimeout(t.Context(), 10*time.Second)
		defer cancel()
		child, release := context.WithCancel(ctx)
		defer release()
		in, out := &progressReader{Reader: strings.NewReader(strings.Repeat("x", 100)), progress: progress}, progressWriter{&bytes.Buffer{}, progress}
		for range 100 {
			time.Sleep(9 * time.Second)
			_, err := io.CopyN(out, in, 1)
			require.NoError(t, err)
			require.NoError(t, child.Err())
		}
		began := time.Now()
		<-child.Done()
		require.Equal(t, 10*time.Second, time.Since(began))
		require.ErrorIs(t, context.Cause(child), context.DeadlineExceeded)
		require.EqualError(t, context.Cause(ctx), "no progress for 10s")
	})
}

// TestIdleTimeout_IgnoresRefusedAttempts: repeated attempts that fail after their first bytes are
// no progress. An attempt that the receiver reads is, even if an earlier one got further.
func TestIdleTimeout_IgnoresRefusedAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, progress, cancel := withIdleTimeout(t.Context(), 10*time.Second)
		defer cancel()
		const piece = socketBuffers / 4
		r := &progressReader{Reader: bytes.NewReader(make([]byte, 100*piece)), progress: progress}
		read := func(pieces int) {
			_, err := r.Seek(0, io.SeekStart)
			require.NoError(t, err)
			for range pieces {
				_, err := io.ReadFull(r, make([]byte, piece))
				require.NoError(t, err)
				time.Sleep(time.Second)
			}
		}
		read(50)
		read(40)
		require.NoError(t, ctx.Err())
		began := time.Now()
		for range 100 {
			read(1)
			time.Sleep(time.Second)
			synctest.Wait()
			if ctx.Err() != nil {
				break
			}
		}
		require.ErrorIs(t, context.Cause(ctx), context.DeadlineExceeded)
		require.LessOrEqual(t, time.Since(began), 11*time.Second)
	})
}

// TestIdleTimeout_GrowsWithTheFile: after the upload of a large file, the cluster needs time to
// restore it.
func TestIdleTimeout_GrowsWithTheFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, progress, cancel := withIdleTimeout(t.Context(), 10*time.Second)
		defer cancel()
		_, err := io.Copy(io.Discard, &progressReader{Reader: bytes.NewReader(make([]byte, 50*restoreRate)), progress: progress})
		require.NoError(t, err)
		began := time.Now()
		<-ctx.Done()
		require.Equal(t, time.Minute, time.Since(began))
	})
}

// TestIdleTimeout_OtherEnds: a canceled context is not a timeout.
func TestIdleTimeout_OtherEnds(t *testing.T) {
	parent, interrupt := context.WithCancel(t.Context())
	ctx, _, cancel := withIdleTimeout(parent, time.Hour)
	interrupt()
	<-ctx.Done()
	require.ErrorIs(t, ctx.Err(), context.Canceled)
	cancel()
	ctx, _, cancel = withIdleTimeout(t.Context(), time.Hour)
	require.NoError(t, ctx.Err())
	cancel()
	<-ctx.Done()
	require.ErrorIs(t, ctx.Err(), context.Canceled)
}

// TestProgressReader_Seeks: a file can be sent again, a pipe cannot.
func TestProgressReader_Seeks(t *testing.T) {
	r := &progressReader{Reader: strings.NewReader("abc"), progress: func(time.Duration) {}}
	_, err := io.ReadAll(r)
	require.NoError(t, err)
	_, err = r.Seek(1, io.SeekStart)
	require.NoError(t, err)
	rest, err := io.ReadAll(r)
	require.NoError(t, err)
	require.Equal(t, "bc", string(rest))
	_, err = (&progressReader{Reader: io.LimitReader(r, 1)}).Seek(0, io.SeekCurrent)
	require.True(t, errors.Is(err, errors.ErrUnsupported), err)
}

// TestTransfer_ReportsIdleTimeout: the error names the timeout and has its exit code, whatever the
// call returned.
func TestTransfer_ReportsIdleTimeout(t *testing.T) {
	t.Setenv("XDG_STATE_HOME", t.TempDir()) // so that the client finds no credential of the user
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	c := &base.Globals{Servers: "127.0.0.1:1", Timeout: time.Millisecond}
	cmd := &cobra.Command{}
	cmd.SetContext(t.Context())
	ended := errors.New("the stream has ended")
	err := transfer(c, cmd, func(ctx context.Context, _ progressFunc, _ *client.Cluster) error {
		<-ctx.Done()
		return ended
	})
	require.ErrorIs(t, err, ended)
	require.EqualError(t, err, "no progress for 1ms: the stream has ended")
	require.Equal(t, base.ExitTimeout, base.ExitCode(err))
	require.NoError(t, transfer(c, cmd, func(context.Context, progressFunc, *client.Cluster) error { return nil }))
}
