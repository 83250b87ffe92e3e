package terminal

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// delayedWriter takes this long for each write.
type delayedWriter time.Duration

func (w delayedWriter) Write(p []byte) (int, error) {
	time.Sleep(time.Duration(w))
	return len(p), nil
}

func TestFlush_WaitsOnlyForASlowReader(t *testing.T) {
	const writes, gap = 20, Patience / 8
	for name, test := range map[string]struct{ write, want time.Duration }{
		"a slow reader, between whose writes the patience ends": {Patience - gap/2, writes * (Patience + gap/2)},
		"a fast reader, and a survivor that keeps printing":     {gap / 100, Patience},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				file := delayedWriter(test.write)
				o := NewOutput(OutputConfig{Stdout: file, Stderr: file, Ranks: 1})
				read := make(chan struct{})
				o.readers[0] = &rankOutput{read: read}
				go func() {
					defer close(read)
					for range writes {
						_, _ = o.console.raw().Write([]byte("line\n"))
						time.Sleep(gap)
					}
				}()

				began := time.Now()
				o.Flush(t.Context())
				waited := time.Since(began)
				<-read
				require.Equal(t, test.want, waited)
			})
		})
	}
}
