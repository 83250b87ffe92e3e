package system

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/scheduler"
)

// A listing of the queue has a row for each world in the scheduler's plan. A request can ask for
// more: the forecasts, the state's overview (fsm.QueueOverview), and the timeline.
//
// The first task of an array in the queue carries the number of all its waiting tasks. A request
// that folds arrays gets only that task, so a page has room for the jobs behind a sweep.

// maxQueuePage bounds the worlds on a page of the queue.
const maxQueuePage = 1000

// queueListing builds one page of the queue.
type queueListing struct {
	*leadership
	q      *musterv1.QueueRequest
	rights fsm.Rights
	plan   *scheduler.Result
	size   int // of the page
	// showsPool is true if the worlds of other teams are listed, as redacted rows.
	showsPool bool
}

// Queue returns a page of the queue, as far as the caller may see it. Call it after a linearizable
// read. from is the index at which the page begins.
func (s *System) Queue(
	ctx context.Context, rights fsm.Rights, q *musterv1.QueueRequest, from int,
) (*musterv1.QueueResponse, error) {
	l, err := s.admitted()
	if err != nil {
		return nil, err
	}
	var known forecasts
	if q.GetForecast() || q.GetTimeline() != nil { // this may wait, so the plan is read afterwards
		known = l.forecastsOfPage(ctx, from == 0)
	}
	plan, err := l.currentPlan(ctx)
	wasCut := errors.Is(err, errNoPlan) && plan.Cut // a plan that was cut lacks only some reasons
	if err != nil && !wasCut {
		return nil, err
	}
	listing := &queueListing{leadership: l, q: q, rights: rights, plan: plan, size: int(q.GetPageSize())}
	if listing.size == 0 || listing.size > maxQueuePage {
		listing.size = maxQueuePage
	}
	if q.GetWithPool() && len(q.GetWorlds()) == 0 {
		l.state.Read(func(st *fsm.State) { listing.showsPool = st.ShowsPoolTo(rights) })
	}
	return listing.answer(ctx, from, known)
}

// forecastsOfPage returns the forecasts for a page. Only the first page waits for them.
func (l *leadership) forecastsOfPage(ctx context.Context, isFirst bool) forecasts {
	if isFirst {
		return l.askForecast(ctx)
	}
	l.requestForecast()
	return l.lastForecast()
}

func (l *queueListing) answer(ctx context.Context, from int, known forecasts) (*musterv1.QueueResponse, error) {
	r := &musterv1.QueueResponse{Total: uint32(len(l.plan.Queue)), Fair: l.plan.Fair, NowUnixMs: l.wallMs()}
	nowNs := l.clock.NowNs()
	read := fsm.StepReader(func(step func(*fsm.State)) error {
		l.state.Read(step)
		return ctx.Err()
	})
	var overview fsm.QueueOverview
	var err error
	if l.q.GetOverview() {
		overview, err = read.QueueOverview(l.rights, l.q)
		r.TotalFolded = l.countFolded()
	}
	if from == 0 {
		r.Holders, r.TotalDeferred = overview.Holders, uint32(len(overview.Deferred))
		r.Deferred = overview.Deferred[:min(len(overview.Deferred), l.size)]
	}
	if from == 0 && err == nil && l.q.GetTimeline() != nil {
		r.Timeline, err = l.timeline(read, known)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotApplied, err)
	}

	var page []int
	page, r.NextPageToken = l.selectPage(from)
	for _, i := range page {
		if ctx.Err() != nil {
			return nil, fmt.Errorf("%w: %w", ErrNotApplied, ctx.Err())
		}
		r.Worlds = append(r.Worlds, l.row(i, l.plan.View(i, nowNs, r.NowUnixMs), overview))
	}
	if l.q.GetForecast() {
		r.ForecastStatus = known.status()
		for _, row := range slices.Concat(r.Worlds, r.Deferred) {
			row.Forecast = forecastOfRow(row, overview, known)
		}
	}
	return r, nil
}

// forecastOfRow returns the forecast of a row's world, or of the first of its tasks. A held row has
// none, although other tasks of its array may have one.
func forecastOfRow(row *musterv1.QueuedWorld, overview fsm.QueueOverview, known forecasts) *musterv1.Forecast {
	switch row.Obstacle {
	case musterv1.JobSummary_OBSTACLE_HELD_BY_USER, musterv1.JobSummary_OBSTACLE_HELD_BY_ADMIN:
		return nil
	default:
		if generation, isOfTasks := overview.StartOf[row]; isOfTasks {
			return known.of(generation)
		}
		return known.of(row.Generation)
	}
}

// selectPage returns the indexes in the queue that the page lists, and the token of the next page.
func (l *queueListing) selectPage(from int) (page []int, next string) {
	isFolded := l.q.GetOverview() && l.q.GetFoldArrays() && len(l.q.GetWorlds()) == 0
	for i := range l.askedPositions(l.plan, l.q.GetWorlds(), from) {
		isVisible := l.showsPool || l.rights.Sees(l.plan.Queue[i].Record())
		if !isVisible || (isFolded && l.isLaterTask(i)) {
			continue
		}
		if len(page) == l.size {
			return page, strconv.Itoa(i)
		}
		page = append(page, i)
	}
	return page, ""
}

// isLaterTask reports whether the world at an index of the queue follows a task of its array.
func (l *queueListing) isLaterTask(i int) bool {
	replica := l.plan.Queue[i].Record().Replica
	return replica.GetIsTask() && l.indexQueue(l.plan).jobs[replica.Generation][0] != i
}

// countFolded returns the length of the queue if each array counts once.
func (l *queueListing) countFolded() (count uint32) {
	for i := range l.plan.Queue {
		if !l.isLaterTask(i) {
			count++
		}
	}
	return count
}

// row completes the scheduler's view of the world at an index of the queue.
func (l *queueListing) row(i int, row *musterv1.QueuedWorld, overview fsm.QueueOverview) *musterv1.QueuedWorld {
	rec := l.plan.Queue[i].Record()
	if l.q.GetOverview() {
		row.JobGeneration = rec.Replica.GetGeneration()
	}
	if l.q.GetOverview() && rec.Replica.GetIsTask() {
		row.Array = rec.Replica.Job
		if !l.isLaterTask(i) {
			row.WaitingTasks = max(overview.QueuedTasks[row.JobGeneration], 1) // the state may be ahead of the plan
		}
	}
	if l.rights.Sees(rec) {
		return row
	}
	row.Obstacle = musterv1.JobSummary_OBSTACLE_ROOM
	if l.plan.AwaitsTurn(i) {
		row.Obstacle = musterv1.JobSummary_OBSTACLE_TURN
	}
	shortage, whyNever := l.plan.Shortage(i)
	row.Shortage = shortage
	row = fsm.Redact(row)
	if whyNever != "" {
		row.Why = fsm.DoesNotFit
	}
	return row
}

// askedPositions yields the indexes of a queue from one on, in order. With names, it visits only
// the worlds that have them.
func (l *leadership) askedPositions(plan *scheduler.Result, names []string, from int) iter.Seq[int] {
	if len(names) == 0 {
		return func(yield func(int) bool) {
			for i := from; i < len(plan.Queue); i++ {
				if !yield(i) {
					return
				}
			}
		}
	}
	index := l.indexQueue(plan)
	var positions []int
	l.state.Read(func(st *fsm.State) {
		for _, name := range names {
			i, isQueued := index.worlds[st.Generation(name)]
			if isQueued && i >= from && plan.Queue[i].Record().World == name { // generations repeat after a restore
				positions = append(positions, i)
			}
		}
	})
	slices.Sort(positions)
	return slices.Values(slices.Compact(positions))
}
