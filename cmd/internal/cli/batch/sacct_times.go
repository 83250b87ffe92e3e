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

// An accountPeriod selects the jobs of sacct by time. Its defaults are Slurm's:
//
//	options     start      end
//	none        midnight   now
//	-j          any        now
//	-s          now        the start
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
	if p.end.Equal(now) { // the clock of the servers may be ahead
		p.end = time.Time{}
	}
	return p, nil
}

// reach returns how far back a listing must go. The hour allows for the clock of the servers.
func (p accountPeriod) reach() time.Duration {
	const century = 100 * 365 * 24 * time.Hour
	return min(max(p.now.Sub(p.start), 0), century) + time.Hour
}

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

// overlaps reports whether the period shares a second with another, whose end may be zero.
func (p accountPeriod) overlaps(start, end time.Time) bool {
	beginsInTime := p.end.IsZero() || start.Unix() <= p.end.Unix()
	return beginsInTime && (end.IsZero() || !end.Before(p.start))
}

func midnightOf(t time.Time) time.Time {
	return time.Date(t.Year(), t.Month(), t.Day(), 0, 0, 0, 0, t.Location())
}

var errMoment = fmt.Errorf("%w; give YYYY-MM-DD[THH:MM[:SS]], MM/DD[/YY], HH:MM, today or now-2days", slurm.ErrTime)

// parseMoment reads a time in one of Slurm's forms.
func parseMoment(text string, now time.Time) (time.Time, error) {
	today := midnightOf(now)
	text = strings.ToUpper(text)
	words := map[string]time.Time{
		"NOW": now, "TODAY": today, "MIDNIGHT": today, "NOON": today.Add(12 * time.Hour), "TOMORROW": today.AddDate(0, 0, 1),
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
	// The forms without a year or a date get those of today as a prefix.
	for _, date := range []string{"2006-1-2T", "1/2/06-", "1.2.06-", "010206-", "1/2-", "1.2-", "0102-", ""} {
		prefix := ""
		switch {
		case date == "":
			prefix = "2006-01-02 "
		case !strings.Contains(date, "06"):
			prefix = "2006 "
		}
		for _, form := range []string{strings.TrimRight(date, "T-"), date + "15:04", date + "15:04:05"} {
			if t, err := time.ParseInLocation(prefix+form, now.Format(prefix)+text, now.Location()); err == nil && text != "" {
				return t, nil
			}
		}
	}
	return time.Time{}, errMoment
}
