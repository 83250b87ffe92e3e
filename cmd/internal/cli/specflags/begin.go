package specflags

import (
	"fmt"
	"strings"
	"time"

	"muster/cmd/internal/parse"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
)

// ParseBegin reads the earliest start of a job. Slurm's forms come first, so 10:30:00 is a time of
// day and not a duration. As under Slurm, a time without a zone is in the zone of now.
func ParseBegin(text string, now time.Time) (time.Time, error) {
	begin, err := beginIn(text, now)
	if err != nil {
		return time.Time{}, err
	}
	if begin.Year() >= endYear {
		return time.Time{}, fmt.Errorf("that is too far ahead; give a time before the year %d", endYear)
	}
	if problem := parse.ZoneWarning(); problem != "" { // The job would start hours early or late.
		inOtherZone, _ := beginIn(text, now.In(time.FixedZone("", 3600)))
		if !inOtherZone.Equal(begin) {
			return time.Time{}, fmt.Errorf("cannot read a local time: %s", problem)
		}
	}
	return begin, nil
}

// beginIn reads a begin time in the zone of now.
func beginIn(text string, now time.Time) (time.Time, error) {
	begin, err := slurm.ParseMoment(text, now, slurm.NextOccurrence)
	if err != nil {
		return parse.FutureTime(text, now)
	}
	return begin, nil
}

// endYear is the year in which the calendar of a cluster ends.
const endYear = 2255

// readBegin is the parse.Reader of --begin. Its clean form is that of RFC 3339. It warns of the two
// mistakes that would go unnoticed: a past time, and a date whose month Slurm's order puts first.
func readBegin(text string) (clean, warning string, err error) {
	now := time.Now()
	begin, err := ParseBegin(text, now)
	if err != nil {
		return "", "", err
	}
	shown := begin.Local().Format("2006-01-02 15:04 MST")
	_, usualErr := parse.FutureTime(text, now)
	startsWithDigit := strings.IndexAny(strings.TrimSpace(text), "0123456789") == 0
	switch {
	case begin.Before(now.Add(-time.Minute)):
		warning = "is in the past (" + shown + "), so the job may start at once"
	case usualErr != nil && startsWithDigit:
		warning = "is read as " + shown
	}
	return begin.Format(time.RFC3339Nano), warning, nil
}

// deferral returns what --hold and --begin ask for. It is nil if the job may start now.
func (f *Submit) deferral() *musterv1.Deferral {
	deferral := &musterv1.Deferral{}
	if f.hold {
		deferral.Hold = &musterv1.Hold{}
	}
	begin, _ := time.Parse(time.RFC3339, f.begin) // it only fails for no time, or one before the year 0
	if begin.After(time.Now()) {
		deferral.BeginUnixMs = begin.UnixMilli()
	}
	if deferral.Hold == nil && deferral.BeginUnixMs == 0 {
		return nil
	}
	return deferral
}
