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
	yearOfEnd := thisYear
	switch s, ok := given.Last("starttime"); {
	case ok:
		p.start, err = parseMoment(s.Value, now, latestYear)
		if err != nil {
			return p, s.Errorf("%w", err)
		}
		if inThisYear, err := parseMoment(s.Value, now, thisYear); err == nil && inThisYear.After(p.start) {
			yearOfEnd = latestYear // the period has moved back
		}
	case startsNow:
		p.start = now
	case q.ids == nil:
		p.start = midnightOf(now)
	}
	switch s, ok := given.Last("endtime"); {
	case ok:
		p.end, err = parseMoment(s.Value, now, yearOfEnd)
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

// A yearRule completes a date that has no year.
type yearRule int

const (
	thisYear yearRule = iota
	// latestYear is last year if the month is still to come, as for Slurm's sacct. It applies only to
	// a period that would otherwise start in the future.
	latestYear
)

// parseMoment reads a time in one of Slurm's forms. Most have a day, a time of day, or both, in
// either order. Like Slurm, it accepts "T", "-" or spaces between them.
func parseMoment(text string, now time.Time, rule yearRule) (time.Time, error) {
	text = strings.ToUpper(strings.TrimSpace(text))
	if digits, ok := strings.CutPrefix(text, "UTS"); ok {
		seconds, err := strconv.ParseUint(digits, 10, 32)
		if err != nil {
			return time.Time{}, errMoment
		}
		return time.Unix(int64(seconds), 0).In(now.Location()), nil
	}
	if t, ok := parseOffset(text, now); ok {
		return t, nil
	}
	dayText, clockText := splitMoment(text)
	day, isDay := parseDay(cmp.Or(dayText, "TODAY"), now, rule)
	clock, isClock := parseTimeOfDay(cmp.Or(clockText, "MIDNIGHT"))
	if text == "" || !isDay || !isClock {
		return time.Time{}, errMoment
	}
	// Adding the time of day to midnight would be wrong on a day of 23 or 25 hours.
	return time.Date(day.Year(), day.Month(), day.Day(), clock.Hour(), clock.Minute(), clock.Second(), clock.Nanosecond(), now.Location()), nil
}

// parseOffset reads NOW, or a time such as NOW-2DAYS. A number without a unit counts seconds.
func parseOffset(text string, now time.Time) (_ time.Time, ok bool) {
	if text == "NOW" {
		return now, true
	}
	m := regexp.MustCompile(`^NOW *([+-]\d{1,9})([A-Z]*?)S?$`).FindStringSubmatch(text)
	if m == nil {
		return time.Time{}, false
	}
	count, _ := strconv.ParseInt(m[1], 10, 64) // nine digits always fit
	secondsOfUnit := map[string]int64{"": 1, "SECOND": 1, "MINUTE": 60, "HOUR": 3600, "DAY": 86400, "WEEK": 7 * 86400}
	seconds, ok := secondsOfUnit[m[2]]
	return time.Unix(now.Unix()+count*seconds, 0).In(now.Location()), ok
}

// splitMoment cuts the time of day from the beginning or the end of text. Either part may be empty.
func splitMoment(text string) (day, clock string) {
	const timeOfDay = `(\d\d?:[\d:.,]+ *(?:AM|PM)?|MIDNIGHT|NOON|FIKA|TEATIME)`
	if m := regexp.MustCompile(`^(.*?)[ T-]*` + timeOfDay + `$`).FindStringSubmatch(text); m != nil {
		return m[1], m[2]
	}
	if m := regexp.MustCompile(`^` + timeOfDay + `[ -]+(.*)$`).FindStringSubmatch(text); m != nil {
		return m[2], m[1]
	}
	return text, ""
}

// parseTimeOfDay returns a time of which only the hour and the smaller units count.
func parseTimeOfDay(text string) (_ time.Time, ok bool) {
	words := map[string]string{"MIDNIGHT": "0:00", "NOON": "12:00", "FIKA": "15:00", "TEATIME": "16:00"}
	text = cmp.Or(words[text], strings.ReplaceAll(text, " ", ""))
	return parseAny(text, "15:04", "15:04:05", "3:04PM", "3:04:05PM")
}

// parseDay returns a time of which only the date counts.
func parseDay(text string, now time.Time, rule yearRule) (_ time.Time, ok bool) {
	switch text {
	case "TODAY":
		return now, true
	case "TOMORROW":
		return now.AddDate(0, 0, 1), true
	}
	if day, ok := parseAny(text, "2006-1-2", "1/2/06", "1.2.06", "010206"); ok {
		return day, true
	}
	day, ok := parseAny(text, "1/2", "1.2", "0102")
	year := now.Year()
	existedLastYear := day.AddDate(year-1, 0, 0).Day() == day.Day()
	if rule == latestYear && day.Month() > now.Month() && existedLastYear {
		year--
	}
	dated := day.AddDate(year, 0, 0) // time.Parse has chosen the year 0, which has a 29 February
	return dated, ok && dated.Day() == day.Day()
}

// parseAny parses text with the first layout that fits.
func parseAny(text string, layouts ...string) (_ time.Time, ok bool) {
	for _, layout := range layouts {
		if t, err := time.Parse(layout, text); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}
