package forecast

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// largeCluster has hosts of 8 GPUs, four teams with quotas, a history, and as many waiting jobs as
// hosts. Half of the jobs are preemptible.
func largeCluster(b *testing.B, hosts int) *cluster {
	settings := fsm.DefaultSettings()
	settings.Topology = "rack"
	c, r := newCluster(b, 0, settings), rand.New(rand.NewPCG(1, 0))
	c.Manual, c.OnStart, c.Interval = true, nil, time.Hour
	for i := range hosts {
		c.AddHost(fmt.Sprint("host", i), fsmtest.GPUHost(8, 8), &musterv1.Label{Key: "rack", Value: fmt.Sprint(i / 16)})
	}
	for _, team := range "abcd" {
		c.SetTeam(string(team), &musterv1.TeamLimits{Gpus: proto.Uint32(uint32(2 * hosts))})
	}
	jobs := 0
	submit := func() (name string, work time.Duration) {
		jobs++
		work = min(time.Duration(float64(time.Hour)*math.Exp(1.2*r.NormFloat64())), 24*time.Hour)
		gpus := []int{1, 1, 1, 1, 1, 2, 4, 8, 8, 32}[r.IntN(10)]
		s := spec(fmt.Sprint("job", jobs), gpus, 2*work+time.Hour)
		s.Preemptible = r.IntN(2) == 0
		c.submit(c.world(fmt.Sprintf("%c%d", 'a'+r.IntN(4), r.IntN(10)), s))
		return s.World, work
	}
	for range 300 {
		name, work := submit()
		c.After(work, func() { c.Exit(name, 0) })
	}
	c.Settle()
	c.Run(25 * time.Hour)
	// The jobs arrive in steps, so that their ends differ.
	for len(c.Result.Queue) < hosts {
		for range min(hosts/40, hosts-len(c.Result.Queue)) {
			submit()
		}
		c.Settle()
		c.Run(20 * time.Second)
	}
	return c
}

// BenchmarkRun also reports how long Take holds the lock, and the waiting jobs that get a start.
func BenchmarkRun(b *testing.B) {
	for _, hosts := range []int{1000, 10_000} {
		b.Run(fmt.Sprint(hosts, "-hosts"), func(b *testing.B) {
			c := largeCluster(b, hosts)
			var f *Forecast
			var locked time.Duration
			for b.Loop() {
				began := time.Now()
				snapshot := Take(c.State, c.ClockNs)
				locked += time.Since(began)
				var err error
				f, err = Run(snapshot, nil)
				require.NoError(b, err)
			}
			expected, late := 0, 0
			for _, w := range c.Result.Queue {
				start := f.Start(w.Record().Generation)
				expected += int(min(start.ExpectedNs, 1))
				late += int(min(start.LateNs, 1))
			}
			b.ReportMetric(float64(locked.Microseconds())/float64(b.N), "locked-µs/op")
			b.ReportMetric(float64(len(c.Result.Queue)), "waiting")
			b.ReportMetric(float64(expected), "expected")
			b.ReportMetric(float64(late), "late")
		})
	}
}
