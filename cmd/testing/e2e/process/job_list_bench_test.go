package process

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// BenchmarkJobsCommand times `muster jobs` against three servers with a full history and 10,000
// waiting jobs, which 50 owners share evenly.
func BenchmarkJobsCommand(b *testing.B) {
	ownerOf := func(i int) string { return fmt.Sprint("user", i%50) }
	p := fsmtest.NewPool(fsm.DefaultSettings())
	p.Manual = true
	for i := range 10_000 {
		p.Create("", ownerOf(i), &musterv1.WorldSpec{World: fmt.Sprint("train-", i), Shape: &musterv1.Shape{}, Exec: &musterv1.Exec{Program: "true"}})
	}
	file := filepath.Join(b.TempDir(), "state")
	require.NoError(b, os.WriteFile(file, fsmtest.WithHistory(p.State, fsm.MaxHistory, time.Now().UnixMilli(), ownerOf), 0o600))
	c := New(b)
	c.succeeds("state", "restore", file, "--yes", "--timeout", "5m")
	for _, flags := range []string{"--owner user7", "--owner user7 --since 30d", "--all"} {
		args := append([]string{"jobs"}, strings.Fields(flags)...)
		rows := strings.Count(c.succeeds(args...), "\n") - 1
		b.Run(flags, func(b *testing.B) {
			for b.Loop() {
				c.succeeds(args...)
			}
			b.ReportMetric(float64(rows), "rows")
		})
	}
}
