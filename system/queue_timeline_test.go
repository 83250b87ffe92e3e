package system

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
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

func TestTimeline_DrawsAllRolesOfAnOwnJob(t *testing.T) {
	t.Parallel()
	for _, gpuRoleEnd := range []time.Duration{1, 2 * time.Minute} { // within a column, and beyond
		d := drawingOf(maxHostRows + 1)
		for _, rec := range []*musterv1.WorldRecord{d.stay(1, 0, 4, 10, 10), d.stay(1, 0, 0, 12, 200)} {
			rec.Owner, rec.Replica = "", &musterv1.Replica{Job: "roles"}
		}
		d.stays[0].StartNs -= int64(time.Second)
		d.stays[0].EndNs = d.stays[0].StartNs + int64(gpuRoleEnd)
		row := d.draw(minuteColumns).Rows[0]
		require.Equal(t, "roles", row.Name)
		require.True(t, row.CountsSlots)
		require.Equal(t, []string{fmt.Sprintf("roles %d-200 0-1", 12-int(gpuRoleEnd.Minutes()))}, barsOf(row))
	}
}

// addRandomStays adds stays of any length and size, which may lie beyond the span or exceed a host.
func (d *drawing) addRandomStays(random *rand.Rand) {
	anyNs := func() int64 { return random.Int64N(int64(time.Second) << random.IntN(21)) }
	for range random.IntN(12) {
		job := 1 + random.Uint64N(8)
		rec := d.stay(job, random.IntN(len(d.hosts)), random.IntN(3), 0, 0)
		if job%2 == 0 {
			rec.Owner = ""
		}
		if job%3 != 0 {
			rec.Replica = &musterv1.Replica{Job: rec.World}
		}
		stay := &d.stays[len(d.stays)-1]
		stay.Runs, stay.StartNs = random.IntN(2) == 0, anyNs()
		if stay.Runs {
			stay.StartNs = -stay.StartNs
		}
		if random.IntN(5) > 0 {
			stay.EndNs = stay.StartNs + anyNs()
		}
	}
}

func TestTimeline_DrawsAnyStays(t *testing.T) {
	t.Parallel()
	for seed := range uint64(1000) {
		random := rand.New(rand.NewPCG(seed, 0))
		d := drawingOf([]int{2, maxHostRows + 1}[seed%2])
		d.addRandomStays(random)
		isDrawn := map[uint64]*profile{}
		for _, row := range d.draw(time.Duration(random.IntN(30)) * time.Hour).Rows {
			require.True(t, len(row.Bars) > 0 || len(d.hosts) <= maxHostRows, "seed %d: only a host's row may be empty", seed)
			for _, bar := range row.Bars {
				isInside := bar.Left+bar.Width <= timelineColumns && bar.Bottom+bar.Height <= row.Size
				require.True(t, isInside && bar.Width > 0 && bar.Height > 0, "seed %d: %v", seed, bar)
				isDrawn[bar.Generation] = cmp.Or(isDrawn[bar.Generation], &profile{})
				isDrawn[bar.Generation].add(extent{int(bar.Left), int(bar.Left + bar.Width), 1})
			}
		}
		for _, stay := range d.stays {
			if e := d.extentOf(stay, 1); d.isOwn(stay) && !e.isEmpty() {
				require.NotNil(t, isDrawn[stay.Job], "seed %d", seed)
				require.Positive(t, slices.Min(isDrawn[stay.Job][e.from:e.to]), "seed %d: job %d has a gap", seed, stay.Job)
			}
		}
	}
}
