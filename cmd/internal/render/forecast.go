package render

import (
	"fmt"
	"time"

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
	return joinGiven(", ",
		textIf(aboutMs != 0, "about "+clockText(aboutMs, now)),
		textIf(startsByUnixMs != 0, "by "+clockText(startsByUnixMs, now)))
}

// StartClause is StartText with a verb, such as "starts about 14:10".
func StartClause(forecast *musterv1.Forecast, startsByUnixMs, nowUnixMs int64) string {
	text := StartText(forecast, startsByUnixMs, nowUnixMs)
	return textIf(text != "", "starts "+text)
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

// forecastLine writes the line of `muster explain` on a job's start, if that is known.
func forecastLine(t *Buffer, forecast *musterv1.Forecast, nowUnixMs int64) {
	if text := forecastText(forecast, nowUnixMs); text != "" {
		t.Line("starts: %s", text)
	}
}

// ScoreText says how often recent forecasts were right. It is empty while none has been scored.
func ScoreText(status *musterv1.ForecastStatus) string {
	if status.GetScored() == 0 {
		return ""
	}
	text := fmt.Sprintf("Of the last %s, %d came within a factor of two of the real wait",
		Plural(status.Scored, "forecast"), status.Near)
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
