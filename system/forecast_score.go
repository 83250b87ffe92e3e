package system

import (
	"cmp"
	"maps"
	"math"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/internal/forecast"
)

// The leader keeps the first expected start of each waiting job, and later compares it with the
// job's first real start. It reads that from the state or the history, so the scheduler's loop has
// no part in the score. A job that ends without a start is not scored.
//
// The first forecasts belong to one term, since generations repeat after a restore. The score
// belongs to the node, and is not replicated.

const (
	// scoreWindow is the number of recent jobs that the score covers.
	scoreWindow = 100
	// minScoredToDistrust keeps a few early misses from hiding the expected starts.
	minScoredToDistrust = 10
	// maxFirstForecasts bounds the jobs that await their score. Further jobs wait for a free entry.
	maxFirstForecasts = 4096
	// scoreInterval is how often the leader looks for real starts while nobody asks for forecasts.
	scoreInterval = time.Minute
)

// forecastScore counts how often forecasts were near the real start. Safe for concurrent use.
type forecastScore struct {
	mu           sync.Mutex
	scored, near uint64 // since the process started
	recent       []bool // whether each of the last scoreWindow was near, the oldest first
}

func (s *forecastScore) add(isNear bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.scored++
	if isNear {
		s.near++
	}
	s.recent = append(s.recent, isNear)
	s.recent = s.recent[max(len(s.recent)-scoreWindow, 0):]
}

func (s *forecastScore) totals() (scored, near uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.scored, s.near
}

// status returns the score of the recent jobs, and decides which start callers show.
func (s *forecastScore) status() *musterv1.ForecastStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	status := &musterv1.ForecastStatus{Scored: uint32(len(s.recent))}
	for _, isNear := range s.recent {
		if isNear {
			status.Near++
		}
	}
	status.NearShare = float64(status.Near) / float64(max(status.Scored, 1))
	status.ShowsLate = status.Scored >= minScoredToDistrust && 2*status.Near < status.Scored
	return status
}

// firstForecast is the wait that was first expected for a job.
type firstForecast struct {
	madeUnixMs int64
	wait       time.Duration
}

// firstForecasts has the jobs that await their score, by generation.
type firstForecasts map[uint64]firstForecast

// add keeps the forecasts of a run for the jobs that have no earlier one. wallMs is the time of the
// run. A job that is about to start is left out, since it would only flatter the score.
func (f firstForecasts) add(run *forecast.Forecast, wallMs int64) {
	for _, stay := range run.Stays {
		_, isKept := f[stay.Job]
		wait := time.Duration(run.Start(stay.Job).ExpectedNs - run.NowNs)
		if !isKept && !stay.Runs && wait >= atOnce && len(f) < maxFirstForecasts {
			f[stay.Job] = firstForecast{madeUnixMs: wallMs, wait: wait}
		}
	}
}

// keepScore adds the forecasts of a run, which may be nil, and scores the jobs that have started. A
// panic must not end the leader. It drops the first forecasts, so that it is not repeated for ever.
func (l *leadership) keepScore(f firstForecasts, run *forecast.Forecast, wallMs int64, pace func() error) {
	defer func() {
		if r := recover(); r != nil {
			clear(f)
			l.log.Error("panic in the score of forecasts; please report it", "panic", r, "stack", string(debug.Stack()))
		}
	}()
	if run != nil {
		f.add(run, wallMs)
	}
	l.scoreForecasts(f, pace)
}

// scoreForecasts scores the jobs that have started, in the order of their starts. It keeps only
// the jobs that still wait for their first start.
func (l *leadership) scoreForecasts(f firstForecasts, pace func() error) {
	if len(f) == 0 {
		return
	}
	read := func(step func(*fsm.State)) error {
		l.state.Read(step)
		return pace()
	}
	jobs, err := summariesOf(read, slices.Sorted(maps.Keys(f)))
	if err != nil { // the term has ended
		return
	}
	slices.SortStableFunc(jobs, func(a, b *musterv1.JobSummary) int { return cmp.Compare(a.StartedUnixMs, b.StartedUnixMs) })
	stillWaits := map[uint64]bool{}
	for _, job := range jobs {
		first := f[job.Generation]
		stillWaits[job.Generation] = job.StartedUnixMs == 0 && job.EndedUnixMs == 0
		if job.StartedUnixMs >= first.madeUnixMs { // otherwise the forecast was for a later task or attempt
			realWait := time.Duration(job.StartedUnixMs-first.madeUnixMs) * time.Millisecond
			l.counts.forecastScore.add(forecast.IsNear(first.wait, realWait))
		}
	}
	maps.DeleteFunc(f, func(generation uint64, _ firstForecast) bool { return !stillWaits[generation] })
}

// summariesOf returns the living, ended and past jobs that have some generations.
func summariesOf(read fsm.StepReader, generations []uint64) (jobs []*musterv1.JobSummary, err error) {
	q := &musterv1.ListJobsRequest{Generations: generations, Brief: true, EndedWithinNs: math.MaxInt64}
	for {
		list, _ := fsm.NewJobList(q, 0) // the request has no pattern, and its token is valid
		if err := read.ListJobs(fsm.AllRights(), list); err != nil {
			return nil, err
		}
		page := list.Answer()
		jobs = append(jobs, page.Jobs...)
		if page.NextPageToken == "" {
			return jobs, nil
		}
		q.PageToken = page.NextPageToken
	}
}
