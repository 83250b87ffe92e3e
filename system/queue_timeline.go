package system

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/internal/forecast"
)

// The timeline draws the stays of the last forecast: the running worlds, and the expected ones. The
// leader lays it out, so that its size is bounded whatever the size of the pool.
//
//   - A small pool has a row for each host, with bars for each job. The tasks of an array share
//     bars. The jobs that the caller may not see are summed up, so that no bar shows one of them.
//   - A large pool has a row for each job of the caller, and then one with the sums of each team.
//
// Times are rounded up to columns. That keeps their order, so bars overlap no more than stays do.
//
// Tests: TestTimeline_* here and in cmd/testing/e2e/browser.

const (
	timelineColumns = 240
	// A pool is large if the caller sees more hosts than maxHostRows.
	maxHostRows = 24
	maxTeamRows = 10
	maxOwnRows  = 6
	// maxRowBars bounds the bars of a host.
	maxRowBars = 48
	// columnsPerSum is the width over which the row of a team shows an average.
	columnsPerSum = 10
)

const day = 24 * time.Hour

// timelineSpans are the times that a timeline may cover. Each has round times at its quarters.
var timelineSpans = []time.Duration{
	time.Hour, 2 * time.Hour, 4 * time.Hour, 8 * time.Hour, 12 * time.Hour, day, 2 * day, 4 * day, 8 * day, forecast.Horizon,
}

// drawing is a timeline while it is built.
type drawing struct {
	*musterv1.Timeline
	nowNs     int64
	rights    fsm.Rights
	showsPool bool
	hosts     []fsm.PoolHost // by name
	stays     []forecast.Stay
}

// timeline returns the timeline for the caller of a listing; nil without a forecast.
func (l *queueListing) timeline(read fsm.StepReader, known forecasts) (*musterv1.Timeline, error) {
	if known.result == nil {
		return nil, nil
	}
	hosts, err := read.VisibleHosts(l.rights)
	d := &drawing{
		Timeline: &musterv1.Timeline{FromUnixMs: known.wallMs, Columns: timelineColumns},
		nowNs:    known.nowNs, rights: l.rights, showsPool: l.showsPool, hosts: hosts, stays: known.result.Stays,
	}
	d.draw(time.Duration(l.q.Timeline.SpanNs))
	if untilNs := known.result.StaysUntilNs; untilNs != 0 && untilNs < d.nowNs+d.SpanNs {
		d.Cut = true // Otherwise the hosts would seem to be idle after that time.
	}
	return d.Timeline, err
}

// draw fills the timeline. It covers at least the wanted span, or chooses one if that is 0.
func (d *drawing) draw(wanted time.Duration) *musterv1.Timeline {
	slices.SortFunc(d.hosts, func(a, b fsm.PoolHost) int { return compareHostNames(a.Name, b.Name) })
	if wanted <= 0 {
		wanted = d.usefulSpan()
	}
	i, _ := slices.BinarySearch(timelineSpans, wanted)
	d.SpanNs = int64(timelineSpans[min(i, len(timelineSpans)-1)])
	if len(d.hosts) <= maxHostRows {
		d.drawHosts()
	} else {
		d.drawOwnJobs()
		d.drawTeams()
	}
	return d.Timeline
}

// compareHostNames puts gpu9 before gpu10.
func compareHostNames(a, b string) int {
	stem := func(name string) string { return strings.TrimRight(name, "0123456789") }
	return cmp.Or(cmp.Compare(stem(a), stem(b)), cmp.Compare(len(a), len(b)), cmp.Compare(a, b))
}

// usefulSpan returns a span that shows the next start of each job of the caller, half of the
// expected ends, and the drains soon after. It depends only on jobs that the caller may see.
func (d *drawing) usefulSpan() time.Duration {
	lastNs := d.nowNs
	var ends []int64
	hasStart := map[uint64]bool{}
	for _, stay := range d.stays {
		if d.isHidden(stay) {
			continue
		}
		if stay.Runs && stay.EndNs != 0 {
			ends = append(ends, stay.EndNs)
		}
		if !stay.Runs && d.isOwn(stay) && !hasStart[stay.Job] {
			hasStart[stay.Job] = true
			lastNs = max(lastNs, stay.StartNs)
		}
	}
	if len(ends) > 0 {
		slices.Sort(ends)
		lastNs = max(lastNs, ends[len(ends)/2])
	}
	span := time.Duration(lastNs-d.nowNs) * 3 / 2
	withDrains := span
	for _, h := range d.hosts {
		if until := time.Duration(drainNs(h) - d.nowNs); drainNs(h) != 0 && until < 2*span {
			withDrains = max(withDrains, until*9/8)
		}
	}
	return withDrains
}

func (d *drawing) isHidden(stay forecast.Stay) bool {
	return !d.showsPool && !d.rights.Sees(stay.Record)
}

func (d *drawing) isOwn(stay forecast.Stay) bool {
	return stay.Record.Owner == d.rights.Owner() && d.rights.Sees(stay.Record)
}

// column returns the first column that begins at or after a time.
func (d *drawing) column(atNs int64) int {
	width := d.SpanNs / timelineColumns
	return int(min(max(atNs-d.nowNs+width-1, 0)/width, timelineColumns))
}

// extentOf returns the columns of a stay, with some height. An unknown end is the right edge.
func (d *drawing) extentOf(stay forecast.Stay, height int64) extent {
	e := extent{from: d.column(stay.StartNs), to: timelineColumns, height: int(height)}
	if stay.EndNs != 0 {
		e.to = d.column(stay.EndNs)
	}
	return e
}

func (d *drawing) unixMs(atNs int64) int64 {
	return d.FromUnixMs + time.Duration(atNs-d.nowNs).Milliseconds()
}

// drawHosts adds a row for the GPUs of each host, and one for its slots if some jobs use no GPU.
func (d *drawing) drawHosts() {
	type rowKey struct {
		host        uint32
		countsSlots bool
	}
	rows := map[rowKey]*jobBars{}
	for _, stay := range d.stays {
		for _, place := range stay.Places {
			key := rowKey{place.Host, place.Room.GPUs == 0}
			if rows[key] == nil {
				rows[key] = &jobBars{}
			}
			d.addStay(rows[key], stay, cmp.Or(place.Room.GPUs, place.Room.Slots))
		}
	}
	for _, h := range d.hosts {
		size := fsm.RoomOf(h.Record.Spec)
		if size.GPUs > 0 {
			d.addHostRow(h, &musterv1.Timeline_Row{Size: uint32(size.GPUs)}, rows[rowKey{h.Record.Number, false}])
		}
		if bars := rows[rowKey{h.Record.Number, true}]; size.GPUs == 0 || !bars.isEmpty() {
			d.addHostRow(h, &musterv1.Timeline_Row{Size: uint32(size.Slots + h.Allowance), CountsSlots: true}, bars)
		}
	}
}

func (d *drawing) addHostRow(h fsm.PoolHost, row *musterv1.Timeline_Row, bars *jobBars) {
	row.Name = h.Name
	row.IsClosed = !h.Open && h.BackfillEndNs == 0
	d.addRow(row, bars)
	if atNs := drainNs(h); atNs != 0 {
		row.DrainUnixMs = d.unixMs(atNs)
		drain := extent{from: d.column(atNs), to: timelineColumns, height: int(row.Size)}
		if drain.from < drain.to {
			row.Bars = append(row.Bars, drain.bar(&musterv1.TimelineBar{Kind: musterv1.TimelineBar_KIND_DRAIN}, 0))
		}
	}
}

// drainNs returns when the planned drain of a host begins; 0 if it has none.
func drainNs(h fsm.PoolHost) int64 {
	if plan := h.Record.Scheduling; plan.GetDrainByNs() != 0 {
		return plan.SinceNs + plan.DrainByNs
	}
	return 0
}

// addRow adds a row with the bars of some jobs, which may be nil.
func (d *drawing) addRow(row *musterv1.Timeline_Row, bars *jobBars) {
	isCut := bars.layOut(row)
	d.Cut = d.Cut || isCut
	d.Rows = append(d.Rows, row)
}

// addStay adds a stay of some height to the bars of a row.
func (d *drawing) addStay(bars *jobBars, stay forecast.Stay, height int64) {
	e := d.extentOf(stay, height)
	if e.isEmpty() {
		return
	}
	label := &musterv1.TimelineBar{}
	if !stay.Runs {
		label.Kind = musterv1.TimelineBar_KIND_EXPECTED
	}
	if !d.isHidden(stay) {
		rec := stay.Record
		label.Job, label.IsJob = jobNameOf(stay), rec.Replica != nil
		label.Generation, label.Owner, label.IsOwn = stay.Job, rec.Owner, d.isOwn(stay)
		label.StartUnixMs = d.unixMs(stay.StartNs)
		if stay.EndNs != 0 {
			label.EndUnixMs = d.unixMs(stay.EndNs)
		}
	}
	if d.showsPool && !d.rights.Sees(stay.Record) {
		label = fsm.Redact(label)
	}
	bars.add(label, e)
}

// countsSlots reports whether the rows of a large pool count slots, since it has no GPUs.
func (d *drawing) countsSlots() bool {
	return !slices.ContainsFunc(d.hosts, func(h fsm.PoolHost) bool { return len(h.Record.Spec.GetDevices()) > 0 })
}

func roomOfStay(stay forecast.Stay) (room fsm.Room) {
	for _, place := range stay.Places {
		room = room.Plus(place.Room)
	}
	return room
}

// drawOwnJobs adds a row for each of the caller's jobs. Those that have yet to start come first.
func (d *drawing) drawOwnJobs() {
	visible := map[uint64][]forecast.Stay{}
	var expected, running []uint64
	for _, stay := range d.stays {
		if !d.isOwn(stay) || d.extentOf(stay, roomOfStay(stay).Slots).isEmpty() {
			continue
		}
		switch {
		case visible[stay.Job] != nil:
		case stay.Runs:
			running = append(running, stay.Job)
		default:
			expected = append(expected, stay.Job)
		}
		visible[stay.Job] = append(visible[stay.Job], stay)
	}
	jobs := slices.Concat(expected, running)
	d.Cut = len(jobs) > maxOwnRows
	for _, job := range jobs[:min(len(jobs), maxOwnRows)] {
		d.addOwnRow(visible[job])
	}
}

// addOwnRow adds the row of a job that has some visible stays. The row counts slots if any of them
// has no GPUs, since that one would otherwise have no height.
func (d *drawing) addOwnRow(stays []forecast.Stay) {
	row := &musterv1.Timeline_Row{Kind: musterv1.Timeline_Row_KIND_OWN_JOB, Name: jobNameOf(stays[0])}
	row.CountsSlots = slices.ContainsFunc(stays, func(stay forecast.Stay) bool { return roomOfStay(stay).GPUs == 0 })
	bars := &jobBars{}
	for _, stay := range stays {
		d.addStay(bars, stay, amountOf(roomOfStay(stay), row.CountsSlots))
	}
	bars.flatten()
	d.addRow(row, bars)
}

func jobNameOf(stay forecast.Stay) string {
	return cmp.Or(stay.Record.Replica.GetJob(), stay.Record.World)
}

func amountOf(room fsm.Room, countsSlots bool) int64 {
	if countsSlots {
		return room.Slots
	}
	return room.GPUs
}

// drawTeams adds a row for each of the largest teams, one for all others, and one for the drains.
func (d *drawing) drawTeams() {
	countsSlots := d.countsSlots()
	teams, others, drains := map[string]*sums{}, &sums{}, &sums{}
	for _, stay := range d.stays {
		row := others
		if team := stay.Record.Team; !d.isHidden(stay) {
			row = cmp.Or(teams[team], &sums{})
			teams[team] = row
		}
		kind := musterv1.TimelineBar_KIND_EXPECTED
		if stay.Runs {
			kind = musterv1.TimelineBar_KIND_UNSPECIFIED
		}
		row.add(kind, d.extentOf(stay, amountOf(roomOfStay(stay), countsSlots)))
	}
	for _, h := range d.hosts {
		if atNs := drainNs(h); atNs != 0 {
			height := amountOf(fsm.RoomOf(h.Record.Spec), countsSlots)
			drains.add(musterv1.TimelineBar_KIND_DRAIN, extent{from: d.column(atNs), to: timelineColumns, height: int(height)})
		}
	}
	addRow := func(kind musterv1.Timeline_Row_Kind, name string, s *sums) {
		row := &musterv1.Timeline_Row{Kind: kind, Name: name, CountsSlots: countsSlots}
		s.layOut(row)
		if len(row.Bars) > 0 {
			d.Rows = append(d.Rows, row)
		}
	}
	names := slices.Sorted(maps.Keys(teams))
	slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(teams[b].area(), teams[a].area()) })
	for i, name := range names {
		if i < maxTeamRows {
			addRow(musterv1.Timeline_Row_KIND_TEAM, name, teams[name])
		} else {
			others.include(teams[name])
		}
	}
	addRow(musterv1.Timeline_Row_KIND_OTHERS, "", others)
	addRow(musterv1.Timeline_Row_KIND_DRAINS, "", drains)
}
