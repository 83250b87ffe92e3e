package render

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestForecast_IsNeverWordedAsAPromise(t *testing.T) {
	at := func(hour int) int64 { return time.Date(2026, 3, 1, hour, 0, 0, 0, time.UTC).UnixMilli() }
	now := at(12)
	inUTC := func(text string) string { return strings.ReplaceAll(text, " UTC", "") }
	forecast := &musterv1.Forecast{StartUnixMs: at(14), ExpectedUnixMs: at(14), LateUnixMs: at(26)}

	require.Empty(t, StartClause(nil, 0, now))
	require.Equal(t, "by 16:00", inUTC(StartText(nil, at(16), now)))
	require.Equal(t, "starts about 14:00", inUTC(StartClause(forecast, 0, now)))
	require.Equal(t, "about 14:00, by 16:00", inUTC(StartText(forecast, at(16), now)))
	require.Equal(t, "by 13:00", inUTC(StartText(forecast, at(13), now)))

	require.Equal(t, "about 14:00; about 2026-03-02 02:00 if all jobs use their whole time limit", inUTC(forecastText(forecast, now)))
	forecast.LateUnixMs, forecast.AgeNs = at(13), int64(3*time.Minute)
	require.Equal(t, "about 14:00 (as of 3m ago)", inUTC(forecastText(forecast, now)))

	require.Equal(t, []string{
		"the job would wait, and its start cannot be forecast", "with --time 45m, it would start now", "with --preemptible, it would start now",
	}, WhatIfNotes(&musterv1.ForecastJobResponse{ShorterLimitNs: int64(45 * time.Minute), StartsIfPreemptible: true}))
}
