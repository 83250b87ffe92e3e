package admin

import (
	"context"
	"fmt"
	"io"
	"time"

	"muster/cmd/internal/cli/base"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// typicalRecord is the usual size of a record, in bytes. The bar estimates the size of the file
// with it, since a server has the true size only at the end.
const typicalRecord = 170

// saveBar is a writer that counts the bytes of a save, and draws a progress bar on a terminal.
type saveBar struct {
	terminal          io.Writer
	written, expected int64
	drawn             time.Time
}

func newSaveBar(ctx context.Context, terminal io.Writer, cluster *client.Cluster) *saveBar {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	status, _ := cluster.Status(ctx, &musterv1.StatusRequest{Local: true}) // the save reports errors
	s := status.GetState()
	records := 1 + int64(s.GetProcs()) + int64(s.GetWorlds()) + int64(s.GetEndedWorlds()) // never 0
	return &saveBar{terminal: terminal, expected: typicalRecord * records}
}

func (b *saveBar) Write(p []byte) (int, error) {
	b.written += int64(len(p))
	if time.Since(b.drawn) >= base.BarInterval {
		b.drawn = time.Now()
		fmt.Fprintf(b.terminal, "\rSaving %s %.1f MiB", base.Bar(uint64(b.written), uint64(b.expected)), float64(b.written)/(1<<20))
	}
	return len(p), nil
}

// erase clears the terminal's line.
func (b *saveBar) erase() { fmt.Fprint(b.terminal, "\r\x1b[K") }
