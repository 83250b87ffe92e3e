package admin

import (
	"context"
	"fmt"
	"io"

	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/cmd/internal/statefile"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// needsScanner is a writer that finds out what a state file needs. It gets a copy of the upload,
// since a pipe can be read only once. The caller must close it.
type needsScanner struct {
	*io.PipeWriter
	done  chan struct{} // closed when needs and err are set
	needs statefile.Needs
	err   error
}

func newNeedsScanner() *needsScanner {
	r, w := io.Pipe()
	s := &needsScanner{PipeWriter: w, done: make(chan struct{})}
	go func() {
		defer close(s.done)
		s.needs, s.err = statefile.ReadNeeds(r)
		_ = r.Close() // Later writes fail at once. The upload goes on, and the leader judges the file.
	}()
	return s
}

// warn prints the warnings about the file, which the cluster has restored.
func (s *needsScanner) warn(ctx context.Context, log io.Writer, cluster *client.Cluster) {
	_ = s.Close() // never fails
	<-s.done
	if s.err != nil {
		parse.Warn(log, fmt.Sprintf("cannot check the file's secret and managers: %v", s.err))
		return
	}
	printWarnings(log, s.needs.ManagerWarnings())
	status, err := cluster.Status(ctx, &musterv1.StatusRequest{Local: true})
	if err != nil {
		parse.Warn(log, fmt.Sprintf("cannot compare the file's secret with the cluster's: %v; check it with --plan", err))
	}
	if nodes := status.GetNodes(); len(nodes) > 0 {
		printWarnings(log, s.needs.SecretWarnings(nodes[0].GetSecurity()))
	}
}

func printWarnings(log io.Writer, warnings []statefile.Warning) {
	for _, w := range warnings {
		parse.Warn(log, render.OneLine(w.Text))
	}
}

// warnIfUnrestorable warns of a saved file that no cluster would restore for its size.
func warnIfUnrestorable(log io.Writer, size int64) {
	if size > fsm.MaxRestoreBytes {
		parse.Warn(log, fmt.Sprintf("the file cannot be restored: it exceeds %d GiB; delete worlds or jobs, and save again",
			fsm.MaxRestoreBytes>>30))
	}
}
