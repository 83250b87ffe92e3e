package render

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file words the start of a waiting job. A forecast is a guess, and has the word "about". Only
// a reservation is a promise, and has the word "by".

// oldForecast is the age from which a forecast is shown with its age.
const oldForecast = time.Minute

// StartText returns when a job starts: "about 14:10", "by 16:00", both, or "" if that is unknown.
// forecast may be nil, and startsByUnixMs is 0 without a reservation.
func StartText(forecast *musterv1.Forecast, startsByUnixMs, nowUnixMs int64) string {
	now := time.UnixMilli(nowUnixMs)
	aboutMs := forecast.GetStartUnixMs()
	if startsByUnixMs != 0 {
		aboutMs = min(aboutMs, startsByUnixMs) // the reservation may be newer than the forecast
	}
	about := textIf(aboutMs != 0, clockText(aboutMs, now))
	by := textIf(startsByUnixMs != 0, clockText(startsByUnixMs, now))
	return joinGiven(", ", textIf(about != "" && about != by, "about "+about), textIf(by != "", "by "+by))
}

// StartClause is StartText with a verb, such as "starts about 14:10".
func StartClause(forecast *musterv1.Forecast, startsByUnixMs, nowUnixMs int64) string {
	text := StartText(forecast, startsByUnixMs, nowUnixMs)
	return textIf(text != "", "starts "+text)
}

// nextPartText returns the subject of "starts" for a job of which some parts have started already,
// such as "next task ". It is empty for any other job.
func nextPartText(isArray bool, started, waiting uint32) string {
	switch {
	case started == 0 || waiting == 0:
		return ""
	case isArray:
		return "next task "
	}
	return "next replica "
}

// WithBegin returns the forecast for a job with a begin time, which may be 0. It drops a late start
// that is just the begin time, since that one does not depend on other jobs.
func WithBegin(forecast *musterv1.Forecast, beginUnixMs int64) *musterv1.Forecast {
	const slack = time.Minute // the leader converts between its clocks, and its timers can be late
	if lateMs := forecast.GetLateUnixMs(); lateMs == 0 || lateMs > beginUnixMs+slack.Milliseconds() {
		return forecast
	}
	forecast = proto.CloneOf(forecast)
	forecast.LateUnixMs = 0
	return forecast
}

// clockText returns a start in UTC, rounded up to a minute: "14:20". It adds the date if the start
// is not today, and "UTC" if now is in another zone.
func clockText(unixMs int64, now time.Time) string {
	at := time.UnixMilli(unixMs).Add(time.Minute - time.Millisecond).UTC()
	layout := "15:04"
	if !at.Truncate(day).Equal(now.Truncate(day)) {
		layout = "2006-01-02 15:04"
	}
	if _, offset := now.Zone(); offset != 0 {
		layout += " UTC"
	}
	return at.Format(layout)
}

// forecastText returns both times of a forecast, such as "about 14:10; about 16:00 if all jobs use
// their whole time limit". It is empty if neither is known.
func forecastText(forecast *musterv1.Forecast, nowUnixMs int64) string {
	start, late := StartText(forecast, 0, nowUnixMs), ""
	// Longer run times can leave a gap for the job. That start would not be a late one.
	if lateMs := forecast.GetLateUnixMs(); lateMs != 0 && lateMs >= forecast.StartUnixMs {
		late = "about " + clockText(lateMs, time.UnixMilli(nowUnixMs))
	}
	text := joinGiven("; ", textIf(start != late, start), textIf(late != "", late+" if all jobs use their whole time limit"))
	if text != "" && forecast.GetAgeNs() >= int64(oldForecast) {
		text += " (as of " + RoughText(forecast.GetAgeNs()) + " ago)"
	}
	return text
}

// forecastLine writes the line of `muster explain` on a job's start, if that is known. subject is
// empty, or a result of nextPartText.
func forecastLine(t *Buffer, subject string, forecast *musterv1.Forecast, nowUnixMs int64) {
	if text := forecastText(forecast, nowUnixMs); text != "" {
		t.Line("%sstarts: %s", subject, text)
	}
}

// ScoreText says how often recent forecasts were right. It is empty while none has been scored.
func ScoreText(status *musterv1.ForecastStatus) string {
	if status.GetScored() == 0 {
		return ""
	}
	text := fmt.Sprintf("%d of %s came within a factor of two, or ten minutes, of the real wait",
		status.Near, Plural(status.Scored, "recent forecast"))
	if status.ShowsLate {
		text += ", so these times assume that all jobs use their whole time limit"
	}
	return text + "."
}

// WhatIfNotes returns the sentences on when a job would start, if it were submitted now.
func WhatIfNotes(answer *musterv1.ForecastJobResponse) (notes []string) {
	switch text := forecastText(answer.GetForecast(), answer.GetNowUnixMs()); {
	case answer.GetNote() != "":
		notes = append(notes, "the job "+OneLine(answer.Note))
	case answer.GetStartsNow():
		notes = append(notes, "the job would start now")
	case text != "":
		notes = append(notes, "the job would start "+text)
	case answer.GetCut():
		notes = append(notes, "the cluster could not forecast the job's start in time")
	default:
		notes = append(notes, "the job would wait, and its start cannot be forecast")
	}
	if limitNs := answer.GetShorterLimitNs(); limitNs != 0 {
		notes = append(notes, "with --time "+LimitText(limitNs)+", it would start now")
	}
	if answer.GetStartsIfPreemptible() {
		notes = append(notes, "with --preemptible, it would start now")
	}
	return notes
}
