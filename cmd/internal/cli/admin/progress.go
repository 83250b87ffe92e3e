package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/transport/client"
)

// progressFunc resets the idle timeout of a transfer. The next progress may take extra time on top
// of the timeout. Safe for concurrent use.
type progressFunc func(extra time.Duration)

// transfer connects to the cluster and calls do, which sends or receives a state file. A --timeout
// that the user set limits the whole transfer. The default limits only the time without progress.
func transfer(
	c *base.Globals, cmd *cobra.Command, do func(ctx context.Context, progress progressFunc, cluster *client.Cluster) error,
) error {
	if cmd.Flags().Changed("timeout") {
		return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
			return do(ctx, func(time.Duration) {}, cluster)
		})
	}
	return c.Connect(func(cluster *client.Cluster) error {
		ctx, progress, cancel := withIdleTimeout(cmd.Context(), c.Timeout)
		defer cancel()
		err := do(ctx, progress, cluster)
		idle, wasIdle := errors.AsType[idleError](context.Cause(ctx))
		_, mentionsIdle := errors.AsType[idleError](err)
		if err != nil && wasIdle && !mentionsIdle {
			return fmt.Errorf("%w: %w", idle, err)
		}
		return err
	})
}

// withIdleTimeout returns a context that is canceled with an idleError as its cause once progress
// has not been called for the timeout.
func withIdleTimeout(parent context.Context, timeout time.Duration) (ctx context.Context, progress progressFunc, cancel context.CancelFunc) {
	ctx, end := context.WithCancelCause(parent)
	idle := time.AfterFunc(timeout, func() { end(idleError{timeout}) })
	progress = func(extra time.Duration) { idle.Reset(timeout + extra) }
	cancel = func() {
		idle.Stop()
		end(nil)
	}
	return ctx, progress, cancel
}

// idleError is the context.DeadlineExceeded of a transfer that has made no progress.
type idleError struct{ timeout time.Duration }

func (e idleError) Error() string { return fmt.Sprintf("no progress for %v", e.timeout) }

func (idleError) Unwrap() error { return context.DeadlineExceeded }

// progressWriter reports progress around each write, which may itself be slow.
type progressWriter struct {
	io.Writer
	progress progressFunc
}

func (w progressWriter) Write(p []byte) (int, error) {
	w.progress(0)
	defer w.progress(0)
	return w.Writer.Write(p)
}

const (
	// socketBuffers exceeds the bytes that a connection can buffer while its receiver does not read.
	socketBuffers = 1 << 20
	// restoreRate is how many bytes of a state file the nodes load per second, at least.
	restoreRate = 1 << 20
)

// progressReader reports progress when an upload gets further than any earlier attempt, or so far
// that the receiver must have read some of it. Attempts that are refused at once are no progress.
// Not safe for concurrent use.
type progressReader struct {
	io.Reader
	progress            progressFunc
	tee                 io.Writer // gets each byte once, however many attempts read it; may be nil
	start, at, furthest int64     // offsets: of this attempt's start, of its position, and of any attempt
}

func (r *progressReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.at += int64(n)
	sent := r.at - r.start
	switch {
	case sent > socketBuffers && err == io.EOF: // the answer comes after the whole restore
		r.progress(time.Duration(sent / restoreRate * int64(time.Second)))
	case sent > socketBuffers || r.at > r.furthest:
		r.progress(0)
	}
	if fresh := min(int64(n), r.at-r.furthest); fresh > 0 && r.tee != nil {
		_, _ = r.tee.Write(p[n-int(fresh) : n]) // The copy must not fail the upload.
	}
	r.furthest = max(r.furthest, r.at)
	return n, err
}

// Seek starts another attempt. It fails if the underlying reader cannot seek.
func (r *progressReader) Seek(offset int64, whence int) (int64, error) {
	s, ok := r.Reader.(io.Seeker)
	if !ok {
		return 0, errors.ErrUnsupported
	}
	at, err := s.Seek(offset, whence)
	if err == nil {
		r.start, r.at = at, at
	}
	return at, err
}
