package system

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file lays out the bars in a row of the timeline.
//
// The row of a host has a lane for each GPU (jobBars). The extents of one job are first summed up
// and cut into slabs, so that tasks which follow each other make one bar. Each slab then takes the
// lowest free lanes. If those are not adjacent, it becomes several bars.
//
// For example, on a host with 4 GPUs, a and c run in lanes 0 and 2, and b runs longer in lane 1. A
// job with 2 GPUs that follows a and c has two bars of height 1.
//
// The row of a team has no lanes (sums). It stacks the expected amount on the running one.

// extent is some GPUs or slots, from one column up to another.
type extent struct{ from, to, height int }

func (e extent) isEmpty() bool { return e.from >= e.to || e.height <= 0 }

// bar returns a copy of label that has the extent.
func (e extent) bar(label *musterv1.TimelineBar, bottom int) *musterv1.TimelineBar {
	bar := proto.CloneOf(label)
	bar.Left, bar.Width, bar.Bottom, bar.Height = uint32(e.from), uint32(e.to-e.from), uint32(bottom), uint32(e.height)
	return bar
}

// profile is an amount for each column.
type profile [timelineColumns]int

func (p *profile) add(e extent) {
	for column := e.from; column < e.to; column++ {
		p[column] += e.height
	}
}

// slabs cuts the area below a profile into rectangles that are as wide as possible.
func (p *profile) slabs() (slabs []extent) {
	var open []extent // a stack
	level := 0
	for column, amount := range append(p[:], 0) {
		if amount > level {
			open = append(open, extent{from: column, height: amount - level})
			level = amount
		}
		for level > amount {
			top := &open[len(open)-1]
			ending := min(top.height, level-amount)
			slabs = append(slabs, extent{from: top.from, to: column, height: ending})
			level -= ending
			top.height -= ending
			if top.height == 0 {
				open = open[:len(open)-1]
			}
		}
	}
	return slabs
}

// jobBars collects the extents of the jobs in one row. The zero value and nil are empty.
type jobBars struct {
	jobs  []*jobProfile
	byKey map[jobKey]*jobProfile
}

type jobKey struct {
	generation uint64
	kind       musterv1.TimelineBar_Kind
}

type jobProfile struct {
	label *musterv1.TimelineBar
	profile
}

func (b *jobBars) isEmpty() bool { return b == nil || len(b.jobs) == 0 }

// add adds an extent to the job that a label describes.
func (b *jobBars) add(label *musterv1.TimelineBar, e extent) {
	key := jobKey{label.Generation, label.Kind}
	job := b.byKey[key]
	if job == nil {
		if b.byKey == nil {
			b.byKey = map[jobKey]*jobProfile{}
		}
		job = &jobProfile{label: label}
		b.jobs, b.byKey[key] = append(b.jobs, job), job
	}
	job.label.StartUnixMs = min(job.label.StartUnixMs, label.StartUnixMs)
	if label.EndUnixMs == 0 || job.label.EndUnixMs == 0 {
		job.label.EndUnixMs = 0
	} else {
		job.label.EndUnixMs = max(job.label.EndUnixMs, label.EndUnixMs)
	}
	job.add(e)
}

// flatten turns the tasks or replicas of each job into one rectangle that encloses them. A thin row
// has no room for their steps.
func (b *jobBars) flatten() {
	for _, job := range b.jobs {
		if !job.label.IsJob {
			continue
		}
		whole := extent{from: timelineColumns, height: slices.Max(job.profile[:])}
		for _, e := range job.slabs() {
			whole.from, whole.to = min(whole.from, e.from), max(whole.to, e.to)
		}
		job.profile = profile{}
		job.add(whole)
	}
}

// layOut gives a row its bars, and raises its size if they need more lanes. It reports whether it
// has left out bars. Those of the caller are left out last.
func (b *jobBars) layOut(row *musterv1.Timeline_Row) (isCut bool) {
	if b == nil {
		return false
	}
	type slab struct {
		extent
		label *musterv1.TimelineBar
	}
	var slabs []slab
	for _, job := range b.jobs {
		for _, e := range job.slabs() {
			slabs = append(slabs, slab{e, job.label})
		}
	}
	// Long bars go to the bottom, so that the lanes above them become free side by side.
	slices.SortStableFunc(slabs, func(a, b slab) int { return cmp.Or(a.from-b.from, b.to-a.to) })
	var lanes lanes
	for _, s := range slabs {
		row.Bars = append(row.Bars, lanes.take(s.extent, s.label)...)
	}
	row.Size = max(row.Size, uint32(len(lanes)))

	excess := len(row.Bars) - maxRowBars
	for i := len(row.Bars) - 1; i >= 0 && len(row.Bars) > maxRowBars; i-- {
		if !row.Bars[i].IsOwn {
			row.Bars = slices.Delete(row.Bars, i, i+1)
		}
	}
	row.Bars = row.Bars[:min(len(row.Bars), maxRowBars)]
	return excess > 0
}

// lanes has the column from which each lane of a row is free.
type lanes []int

// take occupies the lowest lanes that are free for an extent, and returns a bar for each run of
// adjacent lanes. The extents must come from left to right.
func (l *lanes) take(e extent, label *musterv1.TimelineBar) (bars []*musterv1.TimelineBar) {
	var last *musterv1.TimelineBar
	for lane, missing := 0, e.height; missing > 0; lane++ {
		if lane == len(*l) {
			*l = append(*l, 0)
		}
		if (*l)[lane] > e.from {
			last = nil
			continue
		}
		if last == nil {
			last = extent{from: e.from, to: e.to}.bar(label, lane)
			bars = append(bars, last)
		}
		last.Height++
		(*l)[lane] = e.to
		missing--
	}
	return bars
}

// sums has a profile for each kind of bar.
type sums [musterv1.TimelineBar_KIND_DRAIN + 1]profile

func (s *sums) add(kind musterv1.TimelineBar_Kind, e extent) { s[kind].add(e) }

func (s *sums) include(other *sums) {
	for kind := range other {
		for column, amount := range other[kind] {
			s[kind][column] += amount
		}
	}
}

func (s *sums) area() (area int) {
	for kind := range s {
		area += total(s[kind][:])
	}
	return area
}

// layOut gives a row its size, and a stack of bars for each columnsPerSum columns. It joins
// neighbours of equal height.
func (s *sums) layOut(row *musterv1.Timeline_Row) {
	var last [len(s)]*musterv1.TimelineBar
	for from := 0; from < timelineColumns; from += columnsPerSum {
		bottom := 0
		for kind := range s {
			e := extent{from: from, to: from + columnsPerSum}
			e.height = (total(s[kind][e.from:e.to]) + columnsPerSum/2) / columnsPerSum
			switch bar := last[kind]; {
			case e.height == 0:
				last[kind] = nil
			case bar != nil && int(bar.Bottom) == bottom && int(bar.Height) == e.height:
				bar.Width += columnsPerSum
			default:
				last[kind] = e.bar(&musterv1.TimelineBar{Kind: musterv1.TimelineBar_Kind(kind)}, bottom)
				row.Bars = append(row.Bars, last[kind])
			}
			bottom += e.height
		}
		row.Size = max(row.Size, uint32(bottom))
	}
}

func total(amounts []int) (sum int) {
	for _, amount := range amounts {
		sum += amount
	}
	return sum
}
