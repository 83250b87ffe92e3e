package batch

import (
	"cmp"
	"slices"
	"time"

	"muster/cmd/internal/slurm"
)

// An accountPeriod is the span of time whose jobs sacct lists. --starttime and --endtime set it.
// As under Slurm, their defaults depend on the filters --jobs and --states:
//
//	filters given   default start   default end
//	neither         midnight        unbounded
//	only --jobs     unbounded       unbounded
//	only --states   now             same as the start
//	both            unbounded       same as the start
type accountPeriod struct {
	start, end time.Time // zero = unbounded
	now        time.Time
	states     []jobState // a job must have had one of them within the period
}

func newAccountPeriod(given slurm.Settings, q *jobQuery, now time.Time) (p accountPeriod, err error) {
	p = accountPeriod{now: now, states: q.states}
	startsNow := q.ids == nil && q.states != nil
	yearOfEnd := slurm.ThisYear
	switch s, ok := given.Last("starttime"); {
	case ok:
		p.start, err = slurm.ParseMoment(s.Value, now, slurm.LatestYear)
		if err != nil {
			return p, s.Errorf("%w", err)
		}
		if inThisYear, err := slurm.ParseMoment(s.Value, now, slurm.ThisYear); err == nil && inThisYear.After(p.start) {
			yearOfEnd = slurm.LatestYear // the period has moved back
		}
	case startsNow:
		p.start = now
	case q.ids == nil:
		p.start = midnightOf(now)
	}
	switch s, ok := given.Last("endtime"); {
	case ok:
		p.end, err = slurm.ParseMoment(s.Value, now, yearOfEnd)
		if err != nil {
			return p, s.Errorf("%w", err)
		}
	case q.states != nil:
		p.end = p.start
	}
	if p.end.Equal(now) { // leave the end open, since the servers' clock may be ahead of ours
		p.end = time.Time{}
	}
	return p, nil
}

// reach returns how far into the past a listing of jobs must go. It adds an hour, since the
// servers' clock may differ. An unbounded start counts as a century, so the sum cannot overflow.
func (p accountPeriod) reach() time.Duration {
	const century = 100 * 365 * 24 * time.Hour
	return min(max(p.now.Sub(p.start), 0), century) + time.Hour
}

// excludes reports whether a job did not exist during the period, or had none of p.states in it.
func (p accountPeriod) excludes(r *jobRow) bool {
	end := r.end // zero while the job lives
	if r.state.hasEnded() {
		end = cmp.Or(r.end, r.now)
	}
	if p.states == nil {
		return !p.overlaps(r.submitted(), end)
	}
	return !slices.ContainsFunc(p.states, func(s jobState) bool {
		switch {
		case s == statePending:
			return p.overlaps(r.submitted(), cmp.Or(r.start, end))
		case s == stateRunning:
			return r.hasStarted() && p.overlaps(r.start, end)
		case s.hasEnded():
			return r.state == s && p.overlaps(end, end)
		}
		return r.state == s
	})
}

// overlaps reports whether the period overlaps the span from start to end. A zero end is open.
func (p accountPeriod) overlaps(start, end time.Time) bool {
	beginsInTime := p.end.IsZero() || start.Unix() <= p.end.Unix()
	return beginsInTime && (end.IsZero() || !end.Before(p.start))
}

func midnightOf(t time.Time) time.Time {
	return time.Date(t.Year(), t.Month(), t.Day(), 0, 0, 0, 0, t.Location())
}
