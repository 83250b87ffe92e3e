package process

import (
	"bytes"
	"context"
	"fmt"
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
		spec := &musterv1.WorldSpec{World: fmt.Sprint("train-", i), Shape: &musterv1.Shape{}, Exec: &musterv1.Exec{Program: "true"}}
		p.Create("", ownerOf(i), spec)
	}
	file := fsmtest.WithHistory(p.State, fsm.MaxHistory, time.Now().UnixMilli(), ownerOf)
	c := New(b)
	ctx, cancel := context.WithTimeout(b.Context(), 5*time.Minute)
	defer cancel()
	began := time.Now()
	_, err := c.client.Cluster().RestoreState(ctx, bytes.NewReader(file), false)
	require.NoError(b, err)
	b.Logf("the restore took %v", time.Since(began))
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
