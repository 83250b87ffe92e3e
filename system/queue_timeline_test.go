package system

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
	"muster/system/internal/forecast"
)

// drawingOf returns a drawing with some hosts of 4 GPUs, for a caller that owns the jobs without an
// owner.
func drawingOf(hosts int) *drawing {
	d := &drawing{Timeline: &musterv1.Timeline{Columns: timelineColumns}, rights: fsm.Rights{Role: musterv1.Grant_ROLE_OPERATOR}}
	for i := range hosts {
		d.hosts = append(d.hosts, fsm.PoolHost{
			Name: fmt.Sprint("gpu", i), Open: true, Record: &musterv1.HostRecord{Number: uint32(i), Spec: fsmtest.GPUHost(4, 4)},
		})
	}
	return d
}

// stay adds a stay of ann, with its times in minutes.
func (d *drawing) stay(job uint64, host, gpus, from, to int) *musterv1.WorldRecord {
	rec := &musterv1.WorldRecord{World: fmt.Sprint("job", job), Owner: "ann", Team: "red"}
	d.stays = append(d.stays, forecast.Stay{
		Record: rec, Job: job, Runs: from == 0, StartNs: int64(from) * int64(time.Minute), EndNs: int64(to) * int64(time.Minute),
		Places: []fsm.PoolPlace{{Host: uint32(host), Room: fsm.Room{Slots: 1, GPUs: int64(gpus)}}},
	})
	return rec
}

// barsOf describes bars by their jobs, columns and lanes.
func barsOf(row *musterv1.Timeline_Row) (bars []string) {
	for _, b := range row.Bars {
		bars = append(bars, fmt.Sprintf("%s %d-%d %d-%d", b.Job, b.Left, b.Left+b.Width, b.Bottom, b.Bottom+b.Height))
	}
	return bars
}

// A span of four hours has a column for each minute.
const minuteColumns = timelineColumns * time.Minute

func TestTimeline_JoinsTasksAndSplitsAroundOtherJobs(t *testing.T) {
	t.Parallel()
	d := drawingOf(1)
	d.stay(1, 0, 1, 0, 30)
	d.stay(2, 0, 1, 10, 0)
	d.stay(3, 0, 2, 40, 50)
	d.stay(3, 0, 2, 50, 60)
	d.stay(4, 0, 0, 0, 20)
	rows := d.draw(minuteColumns).Rows
	require.Equal(t, []string{"job1 0-30 0-1", "job2 10-240 1-2", "job3 40-60 0-1", "job3 40-60 2-3"}, barsOf(rows[0]))
	require.Equal(t, time.Hour.Milliseconds(), rows[0].Bars[2].EndUnixMs)
	require.True(t, rows[1].CountsSlots, "a job without GPUs has a row too")
	require.Equal(t, []string{"job4 0-20 0-1"}, barsOf(rows[1]))
}

func TestTimeline_BarsNeverOverlap(t *testing.T) {
	t.Parallel()
	for seed := range uint64(200) {
		random, d := rand.New(rand.NewPCG(seed, 0)), drawingOf(1)
		for range 4 { // each GPU runs one job after the other
			for from := 0; from < 300; {
				to := from + 1 + random.IntN(90)
				d.stay(1+random.Uint64N(5), 0, 1, from, to)
				from = to + random.IntN(2)
			}
		}
		row := d.draw(timelineSpans[random.IntN(len(timelineSpans))]).Rows[0]
		require.EqualValues(t, 4, row.Size)
		for i, a := range row.Bars {
			for _, b := range row.Bars[:i] {
				sharesTime := a.Left < b.Left+b.Width && b.Left < a.Left+a.Width
				sharesLanes := a.Bottom < b.Bottom+b.Height && b.Bottom < a.Bottom+a.Height
				require.False(t, sharesTime && sharesLanes, "seed %d: %v overlaps %v", seed, a, b)
			}
		}
	}
}

func TestTimeline_KeepsOwnJobsInACrowdedRow(t *testing.T) {
	t.Parallel()
	d := drawingOf(1)
	for minute := range 200 {
		d.stay(uint64(1+minute), 0, 4, minute, minute+1)
	}
	d.stay(999, 0, 4, 200, 210).Owner = ""
	timeline := d.draw(0)
	require.Equal(t, int64(8*time.Hour), timeline.SpanNs, "the span shows the caller's start")
	require.True(t, timeline.Cut)
	require.Len(t, timeline.Rows[0].Bars, maxRowBars)
	require.True(t, timeline.Rows[0].Bars[maxRowBars-1].IsOwn)
}

func TestTimeline_SumsUpALargePool(t *testing.T) {
	t.Parallel()
	d := drawingOf(1000)
	for host := range 1000 {
		d.stay(uint64(1+host), host, 4, 0, 60).Team = fmt.Sprintf("team%02d", host%20)
	}
	d.stay(2000, 0, 4, 60, 120).Owner = ""
	d.hosts[7].Record.Scheduling = &musterv1.Scheduling{DrainByNs: int64(3 * time.Hour)}
	timeline := d.draw(minuteColumns)
	rows := timeline.Rows
	require.Len(t, rows, 1+maxTeamRows+2)
	require.Equal(t, []string{"job2000 60-120 0-4"}, barsOf(rows[0]))
	require.Equal(t, []string{" 0-60 0-200"}, barsOf(rows[1]))
	require.Equal(t, []string{" 0-60 0-2000", " 60-120 0-4"}, barsOf(rows[maxTeamRows+1]))
	require.Equal(t, []string{" 180-240 0-4"}, barsOf(rows[maxTeamRows+2]))
	require.Less(t, proto.Size(timeline), 1000)
}
