package parse

import (
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/stretchr/testify/require"
)

func TestTime_TakesBothNamesOfTheLocalZone(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	require.NoError(t, err)
	for _, month := range []time.Month{time.January, time.July} {
		for text, hour := range map[string]int{"2026-08-01 12:00:00 CEST": 10, "2026-12-01 12:00:00 CET": 11} {
			got, _, err := Time(text, time.Date(2027, month, 2, 0, 0, 0, 0, berlin))
			require.NoError(t, err)
			require.Equal(t, hour, got.UTC().Hour())
		}
	}
}
