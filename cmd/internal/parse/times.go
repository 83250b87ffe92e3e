package parse

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

var (
	unixTime = lazily(`^@?(\d{10})(\d{3})?$`)
	// timeZone matches the zone after the time of day: Z, UTC, +01:00, "+0100 CET" or a name.
	timeZone = lazily(`(:\d\d(?:[.,]\d+)?) ?(?:(?:UTC|GMT)?([+-]\d\d?):?(\d\d)?(?: [A-Z]{3,5})?|([A-Z]{1,5}))( \d{4})?$`)
	// dayOrMonthFirst matches dates whose order depends on the country.
	dayOrMonthFirst = lazily(`^\d\d?[./-]\d\d?[./-]\d{2,4}\b`)

	dateLayouts = []string{
		"2006-01-02T15:04:05", "2006-01-02 15:04:05", "2006/01/02 15:04:05", "2006-01-02T15:04", "2006-01-02 15:04", "2006-01-02",
		"Mon Jan 2 15:04:05 2006", "Mon 2006-01-02 15:04:05", "Mon, 2 Jan 2006 15:04:05",
	}
	clockLayouts = []string{"15:04:05", "15:04"}

	errNoTime = errors.New(`give a time, such as "2026-03-01 04:12:30 UTC" or "10m ago"`)
)

// Time parses a time in the past. Without a zone it is in UTC, like all times that Muster prints,
// and zoned is false. A time of day without a date means its most recent occurrence.
func Time(text string, now time.Time) (t time.Time, zoned bool, err error) {
	return timeIn(text, now, time.UTC, false)
}

// FutureTime parses a time, or a duration from now such as 2h, "in 2h" or now+2h. Without a zone a
// time is in the zone of now. A time of day without a date means its next occurrence.
func FutureTime(text string, now time.Time) (time.Time, error) {
	span := strings.TrimPrefix(strings.TrimPrefix(tidy(text), "in "), "now")
	delay, err := Duration(span)
	if err == nil {
		return now.Add(delay), nil
	}
	t, _, timeErr := timeIn(text, now, now.Location(), true)
	if errors.Is(timeErr, errNoTime) {
		return t, explained(err, "give a duration such as 2h, or a time such as 18:00, tomorrow or 2026-03-01T08:00")
	}
	return t, timeErr
}

// timeIn parses a time that is in defaultZone unless it names its own. isAhead chooses between the
// next and the most recent occurrence of a time of day.
func timeIn(text string, now time.Time, defaultZone *time.Location, isAhead bool) (t time.Time, zoned bool, err error) {
	text, _, _ = strings.Cut(strings.ToLower(tidy(text)), " (") // `muster explain` prints an age after a time.
	text = strings.TrimPrefix(strings.Trim(text, "()"), "since ")
	if age, ok := strings.CutSuffix(text, " ago"); ok {
		d, err := Duration(age)
		return now.Add(-d), true, err
	}
	if m := unixTime().FindStringSubmatch(text); m != nil {
		seconds, _ := strconv.ParseInt(m[1], 10, 64)
		ms, _ := strconv.ParseInt("0"+m[2], 10, 64) // The "0" stands in for absent milliseconds.
		return time.UnixMilli(1000*seconds + ms), true, nil
	}
	switch {
	case text == "now":
		return now, true, nil
	case dayOrMonthFirst().MatchString(text):
		return t, false, errors.New("this date is ambiguous: either the day or the month could come first; write it as 2026-03-01")
	}
	text, zone, err := cutZone(strings.ToUpper(text), now)
	if err != nil {
		return t, false, err
	}
	zoned = zone != nil
	if !zoned {
		zone = defaultZone
	}
	for _, layout := range dateLayouts {
		if t, err := time.ParseInLocation(layout, text, zone); err == nil {
			return t, zoned, nil
		}
	}
	for _, layout := range clockLayouts {
		if clock, err := time.Parse(layout, text); err == nil {
			year, month, day := now.In(zone).Date()
			t = time.Date(year, month, day, clock.Hour(), clock.Minute(), clock.Second(), clock.Nanosecond(), zone)
			switch {
			case isAhead && t.Unix() < now.Unix():
				t = t.AddDate(0, 0, 1)
			case !isAhead && t.After(now):
				t = t.AddDate(0, 0, -1)
			}
			return t, zoned, nil
		}
	}
	return t, false, errNoTime
}

// cutZone splits an upper-case time into its zone, which may be nil, and the rest. Names of zones
// are not unique, so it accepts only offsets, names of UTC, and the names of the local zone.
func cutZone(text string, now time.Time) (rest string, zone *time.Location, err error) {
	m := timeZone().FindStringSubmatch(text)
	if m == nil {
		return text, nil, nil
	}
	clock, signedHours, minutesText, name, year := m[1], m[2], m[3], m[4], m[5]
	rest = strings.TrimSuffix(text, m[0]) + clock + year
	switch name {
	case "":
		hours, _ := strconv.Atoi(signedHours[1:])
		minutes, _ := strconv.Atoi("0" + minutesText)
		offset := 3600*hours + 60*minutes
		if signedHours[0] == '-' {
			offset = -offset
		}
		if hours > 24 || minutes > 59 {
			return "", nil, errNoTime
		}
		return rest, time.FixedZone("", offset), nil
	case "Z", "UTC", "GMT":
		return rest, time.UTC, nil
	case "AM", "PM":
		return "", nil, errors.New("use the 24-hour clock, such as 16:12:30")
	}
	for months := range 12 { // In winter, a time may be from the summer.
		local, offset := now.AddDate(0, -months, 0).Zone()
		if strings.EqualFold(local, name) {
			return rest, time.FixedZone(local, offset), nil
		}
	}
	return "", nil, fmt.Errorf("the zone %s is unknown or ambiguous; write UTC, or an offset such as +01:00", name)
}

// ReadTime is the Reader of times. Their clean form is that of RFC 3339.
func ReadTime(text string) (clean, warning string, err error) {
	if text == "" {
		return "", "", nil
	}
	t, zoned, err := Time(text, time.Now())
	if _, offset := t.Local().Zone(); err == nil && !zoned && offset != 0 {
		warning = "is read as UTC; for your own zone, add " + t.Local().Format("-07:00")
	}
	if zoneWarning := ZoneWarning(); err == nil && !zoned && zoneWarning != "" {
		warning = "is read as UTC: " + zoneWarning
	}
	return t.UTC().Format(time.RFC3339Nano), warning, err
}

// Period parses the same forms as Since, and returns the length of the period.
func Period(text string, now time.Time) (time.Duration, error) {
	since, err := Since(text, now)
	return time.Duration(now.UnixMilli()-since) * time.Millisecond, err
}

// Since parses the beginning of a period that lasts until now: its length, a time, or all. It
// returns Unix milliseconds, and 0 for all.
func Since(text string, now time.Time) (int64, error) {
	if Word(text) == "all" {
		return 0, nil
	}
	length, err := Duration(text)
	_, numberErr := whole(text)
	isShortNumber := numberErr == nil && len(text) < 4 // A longer one may be a time.
	if err != nil && isShortNumber {
		return 0, fmt.Errorf("%s has no unit; write %[1]sd for days", tidy(text))
	}
	since := now.Add(-length)
	if err != nil {
		var timeErr error
		since, _, timeErr = Time(text, now)
		if errors.Is(timeErr, errNoTime) {
			return 0, explained(err, "give a duration such as 30d, a date such as 2026-03-01, or all")
		}
		if timeErr != nil {
			return 0, timeErr
		}
	}
	if since.After(now) {
		return 0, errors.New("that is in the future; give a duration such as 30d, or an earlier date")
	}
	return max(since.UnixMilli(), 0), nil
}
