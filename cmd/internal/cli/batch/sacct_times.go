package batch

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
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
	switch s, ok := given.Last("starttime"); {
	case ok:
		p.start, err = parseMoment(s.Value, now)
		if err != nil {
			return p, s.Errorf("%w", err)
		}
	case startsNow:
		p.start = now
	case q.ids == nil:
		p.start = midnightOf(now)
	}
	switch s, ok := given.Last("endtime"); {
	case ok:
		p.end, err = parseMoment(s.Value, now)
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

var errMoment = fmt.Errorf("%w; use YYYY-MM-DD[THH:MM[:SS]], MM/DD[/YY], HH:MM, today or now-2days", slurm.ErrTime)

// parseMoment reads a time in one of Slurm's forms.
func parseMoment(text string, now time.Time) (time.Time, error) {
	today := midnightOf(now)
	noon := time.Date(now.Year(), now.Month(), now.Day(), 12, 0, 0, 0, now.Location()) // a day may have 23 or 25 hours
	text = strings.ToUpper(text)
	words := map[string]time.Time{
		"NOW": now, "TODAY": today, "MIDNIGHT": today, "NOON": noon, "TOMORROW": today.AddDate(0, 0, 1),
	}
	if t, ok := words[text]; ok {
		return t, nil
	}
	if t, ok := parseOffset(text, now); ok {
		return t, nil
	}
	return parseDate(text, now)
}

// parseOffset reads a time such as NOW-2DAYS. A number without a unit counts seconds.
func parseOffset(text string, now time.Time) (_ time.Time, ok bool) {
	m := regexp.MustCompile(`^NOW([+-]\d{1,9})([A-Z]*?)S?$`).FindStringSubmatch(text)
	if m == nil {
		return time.Time{}, false
	}
	count, _ := strconv.ParseInt(m[1], 10, 64) // nine digits always fit
	secondsOfUnit := map[string]int64{"": 1, "SECOND": 1, "MINUTE": 60, "HOUR": 3600, "DAY": 86400, "WEEK": 7 * 86400}
	seconds, ok := secondsOfUnit[m[2]]
	return time.Unix(now.Unix()+count*seconds, 0).In(now.Location()), ok
}

// parseDate reads a date, a time of day, or both.
func parseDate(text string, now time.Time) (time.Time, error) {
	// Each date layout ends with the separator before a time of day, and is tried alone, with minutes
	// and with seconds. If it lacks the year or the whole date, prefix adds that part to the layout,
	// and now.Format(prefix) adds today's value to the text.
	for _, dateLayout := range []string{"2006-1-2T", "1/2/06-", "1.2.06-", "010206-", "1/2-", "1.2-", "0102-", ""} {
		prefix := ""
		switch {
		case dateLayout == "":
			prefix = "2006-01-02 "
		case !strings.Contains(dateLayout, "06"):
			prefix = "2006 "
		}
		for _, form := range []string{strings.TrimRight(dateLayout, "T-"), dateLayout + "15:04", dateLayout + "15:04:05"} {
			if t, err := time.ParseInLocation(prefix+form, now.Format(prefix)+text, now.Location()); err == nil && text != "" {
				return t, nil
			}
		}
	}
	return time.Time{}, errMoment
}
