package output

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/system/output/bounds"
)

// The leader chooses one axis of time for a world, and each host returns its runs at the points of
// that axis. The runs of a rank make one line, and curves.go summarizes the lines. So the memory of
// a call depends neither on the age of the world nor on its attempts.

const (
	defaultPoints = 240
	// seriesPerHost is the number of runs that a host is queried for at once.
	seriesPerHost = 6
	// maxCharted bounds the ranks in curves, and maxCells the product of ranks and points.
	maxCharted, maxCells = 1024, 256 << 10
	// maxAxis bounds the time in curves.
	maxAxis = 10 * 365 * 24 * time.Hour
	// maxValue is above any true value.
	maxValue = 1e18
)

var errNoSeries = errors.New("its agent is too old to record them; upgrade it")

// chart collects the series of a world's runs.
type chart struct {
	axis   *musterv1.SeriesAxis
	notes  notes
	silent sync.Map // names of the hosts that have missed a query

	mu       sync.Mutex
	ranks    map[uint32]*rankSeries
	attempts map[uint32]int64                       // their starts, in Unix milliseconds
	saves    map[int64]*musterv1.StatsResponse_Mark // by point
}

// rankSeries has the values of all runs of a rank.
type rankSeries struct {
	last  *musterv1.OutputRun
	kinds [bounds.Kinds][]float32 // each is nil, or has all points
}

// Stats returns the curves of a world, or of one rank.
func (s *Service) Stats(
	ctx context.Context, w *musterv1.WorldRecord, q *musterv1.StatsRequest,
) *musterv1.StatsResponse {
	if w.Ended != 0 {
		s.awaitRecovery(ctx, w)
	}
	from, to := rangeOf(q.Rank)
	ranks, _ := s.sourcesIf(w, from, to, maxCharted+1, func(source) bool { return true })
	charted := ranks[:min(len(ranks), maxCharted)]
	c := &chart{
		axis: axisOf(w, q, charted), ranks: map[uint32]*rankSeries{},
		attempts: map[uint32]int64{}, saves: map[int64]*musterv1.StatsResponse_Mark{},
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	eachByHost(runsSince(charted, c.axis.FromUnixMs), seriesPerHost, func(run *musterv1.OutputRun) {
		s.chartRun(ctx, c, run)
	})
	r := c.response(w.Attempt)
	if len(ranks) > maxCharted {
		r.Notes = append(r.Notes, omitted(ranks[maxCharted][0].run.Rank))
	}
	if w.Spec.GetExec() == nil && len(ranks) == 0 {
		r.Notes = append(r.Notes, "the job's program is not run by hosts, so the cluster has no curves for it")
	}
	return r
}

// axisOf divides the requested time of a world into points of whole seconds.
func axisOf(w *musterv1.WorldRecord, q *musterv1.StatsRequest, ranks [][]source) *musterv1.SeriesAxis {
	const secondMs = 1000
	untilMs := time.Now().UnixMilli()
	if w.Ended != 0 {
		untilMs = cmp.Or(w.Condition.GetSinceUnixMs(), untilMs)
	}
	fromMs := cmp.Or(firstPlacement(w), untilMs)
	for _, runs := range ranks {
		fromMs = min(fromMs, cmp.Or(runs[0].run.BeganUnixMs, untilMs))
	}
	within := cmp.Or(time.Duration(q.WithinNs), maxAxis)
	fromMs = max(fromMs, w.Totals.GetSubmittedUnixMs(), untilMs-within.Milliseconds())

	lengthMs := max(untilMs-fromMs, 1)
	most := min(int64(cmp.Or(q.Points, defaultPoints)), bounds.MaxPoints, int64(maxCells/max(len(ranks), 1)))
	intervalMs := divideUp(lengthMs, most*secondMs) * secondMs
	points := uint32(divideUp(lengthMs, intervalMs))
	return &musterv1.SeriesAxis{FromUnixMs: fromMs, IntervalMs: intervalMs, Points: points}
}

func divideUp(a, b int64) int64 { return (a + b - 1) / b }

// firstPlacement returns when a world first had hosts; 0 if that is unknown. Its totals get that
// time only when it is charged.
func firstPlacement(w *musterv1.WorldRecord) (unixMs int64) {
	if started := w.Totals.GetStartedUnixMs(); started != 0 || w.PlacedNs == 0 {
		return started
	}
	return w.Condition.GetSinceUnixMs() + time.Duration(w.PlacedNs-w.Condition.GetSinceNs()).Milliseconds()
}

// runsSince returns the runs that may have lasted beyond a time. The newest ones come first, in
// case the call runs out of time.
func runsSince(ranks [][]source, unixMs int64) (runs []*musterv1.OutputRun) {
	for _, ofRank := range ranks {
		for _, one := range slices.Backward(ofRank) {
			runs = append(runs, one.run)
			if began := one.run.BeganUnixMs; began != 0 && began < unixMs {
				break
			}
		}
	}
	slices.SortFunc(runs, func(a, b *musterv1.OutputRun) int { return cmp.Compare(b.Order, a.Order) })
	return runs
}

// chartRun adds the series of a run to a chart, or a note. It waits only once for a silent host.
func (s *Service) chartRun(ctx context.Context, c *chart, run *musterv1.OutputRun) {
	var series *musterv1.Series
	err := errSilent
	if _, isSilent := c.silent.Load(run.Machine); !isSilent {
		series, err = s.series(ctx, run, c.axis)
	}
	if errors.Is(err, errSilent) {
		c.silent.Store(run.Machine, true)
	}
	switch {
	case err != nil && ctx.Err() != nil:
		c.notes.add(run.Rank, "timed out before all curves were read; specify a rank, or a shorter period")
	case err != nil:
		c.notes.add(run.Rank, "no curves from host %s: %v", run.Machine, err)
	case series.Damaged:
		c.notes.add(run.Rank, "the curves have gaps: their file on host %s is damaged", run.Machine)
	}
	c.add(run, series)
}

// series reads from a host. Times in the axis and the result are those of this node.
func (s *Service) series(
	ctx context.Context, run *musterv1.OutputRun, axis *musterv1.SeriesAxis,
) (*musterv1.Series, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	q := &musterv1.OutputQuery{Run: run, Series: axis}
	m, err := s.query(ctx, q)
	if err != nil {
		return nil, err
	}
	skew := skewOf(m)
	if skew != 0 {
		q.Series = &musterv1.SeriesAxis{FromUnixMs: axis.FromUnixMs - skew, IntervalMs: axis.IntervalMs, Points: axis.Points}
		m, err = s.query(ctx, q)
	}
	series := m.GetSeries()
	if series == nil {
		return nil, cmp.Or(err, errNoSeries)
	}
	series.Kinds = series.Kinds[:min(len(series.Kinds), bounds.Kinds)] // a newer agent may have more
	for _, list := range series.Kinds {
		if int64(series.First)+int64(len(list.GetMeans())) > int64(axis.Points) {
			return nil, errMalformed
		}
	}
	if series.BeganUnixMs != 0 {
		series.BeganUnixMs += skew
	}
	for i := range series.SavesUnixMs {
		series.SavesUnixMs[i] += skew
	}
	return series, nil
}

// add adds the marks and the values of a run. series may be nil.
func (c *chart) add(run *musterv1.OutputRun, series *musterv1.Series) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, began := range []int64{run.BeganUnixMs, series.GetBeganUnixMs()} {
		if began > 0 {
			c.attempts[run.Attempt] = min(began, cmp.Or(c.attempts[run.Attempt], began))
		}
	}
	for _, saved := range series.GetSavesUnixMs() {
		if point, ok := c.pointAt(saved); ok && saved > c.saves[point].GetUnixMs() {
			c.saves[point] = &musterv1.StatsResponse_Mark{UnixMs: saved, Attempt: run.Attempt}
		}
	}
	for kind, list := range series.GetKinds() {
		if !slices.ContainsFunc(list.GetMeans(), isValue) {
			continue
		}
		line := c.lineOf(run, kind)[series.First:]
		for i, mean := range list.Means {
			if isValue(mean) {
				line[i] = max(line[i], mean) // two runs share the point of a restart
			}
		}
	}
}

// isValue is false for bounds.NoValue, and for garbage such as NaN.
func isValue(mean float32) bool { return 0 <= mean && mean < maxValue }

// lineOf returns the values of one kind for the rank of a run. c.mu must be held.
func (c *chart) lineOf(run *musterv1.OutputRun, kind int) []float32 {
	if c.ranks[run.Rank] == nil {
		c.ranks[run.Rank] = &rankSeries{}
	}
	rank := c.ranks[run.Rank]
	if run.Order >= rank.last.GetOrder() {
		rank.last = run
	}
	if rank.kinds[kind] == nil {
		rank.kinds[kind] = slices.Repeat([]float32{bounds.NoValue}, int(c.axis.Points))
	}
	return rank.kinds[kind]
}

// pointAt returns the point that has a time, if one does.
func (c *chart) pointAt(unixMs int64) (point int64, ok bool) {
	point = (unixMs - c.axis.FromUnixMs) / c.axis.IntervalMs
	return point, unixMs >= c.axis.FromUnixMs && point < int64(c.axis.Points)
}

// response summarizes a complete chart.
func (c *chart) response(lastAttempt uint32) *musterv1.StatsResponse {
	r := &musterv1.StatsResponse{
		FromUnixMs: c.axis.FromUnixMs, IntervalMs: c.axis.IntervalMs, Ranks: uint32(len(c.ranks)), Notes: c.notes.first(),
	}
	for _, attempt := range slices.Sorted(maps.Keys(c.attempts)) {
		began := c.attempts[attempt]
		if c.axis.FromUnixMs-began < minSkewMs { // the host's clock may be slightly behind
			began = max(began, c.axis.FromUnixMs)
		}
		if _, ok := c.pointAt(began); ok && 1 <= attempt && attempt <= lastAttempt {
			r.Attempts = append(r.Attempts, &musterv1.StatsResponse_Mark{UnixMs: began, Attempt: attempt})
		}
	}
	for _, point := range slices.Sorted(maps.Keys(c.saves)) {
		r.Saves = append(r.Saves, c.saves[point])
	}
	for kind := range bounds.Kinds {
		var lines []line
		for _, rank := range slices.Sorted(maps.Keys(c.ranks)) {
			if one := c.ranks[rank]; one.kinds[kind] != nil {
				lines = append(lines, line{one.last, one.kinds[kind]})
			}
		}
		if len(lines) > 0 {
			r.Curves = append(r.Curves, curveOf(musterv1.Curve_KIND_STEPS+musterv1.Curve_Kind(kind), lines))
		}
	}
	return r
}
