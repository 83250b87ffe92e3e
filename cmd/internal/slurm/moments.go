package slurm

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// This file reads points in time, for --begin and for the period of sacct.

var errMoment = fmt.Errorf("%w; use YYYY-MM-DD[THH:MM[:SS]], MM/DD[/YY], HH:MM, today or now-2days", ErrTime)

// A YearRule completes a date that has no year.
type YearRule int

const (
	ThisYear YearRule = iota
	// LatestYear is last year if the month is still to come, as for Slurm's sacct. It applies only to
	// a period that would otherwise start in the future.
	LatestYear
	// NextOccurrence is next year if the date has passed, as for --begin. Likewise, a time of day
	// without a date means tomorrow if it has passed.
	NextOccurrence
)

// ParseMoment reads a time in one of Slurm's forms. Most have a day, a time of day, or both, in
// either order. Like Slurm, it accepts "T", "-" or spaces between them.
func ParseMoment(text string, now time.Time, rule YearRule) (time.Time, error) {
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
	t := time.Date(day.Year(), day.Month(), day.Day(), clock.Hour(), clock.Minute(), clock.Second(), clock.Nanosecond(), now.Location())
	if rule == NextOccurrence && dayText == "" && t.Unix() < now.Unix() {
		t = t.AddDate(0, 0, 1)
	}
	return t, nil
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
func parseDay(text string, now time.Time, rule YearRule) (_ time.Time, ok bool) {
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
	if rule == LatestYear && day.Month() > now.Month() && existedLastYear {
		year--
	}
	hasPassed := cmp.Or(cmp.Compare(day.Month(), now.Month()), cmp.Compare(day.Day(), now.Day())) < 0
	if rule == NextOccurrence && hasPassed {
		year++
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
