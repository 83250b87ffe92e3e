package daemon

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestZoneOfRule(t *testing.T) {
	const (
		berlin = "CET-1CEST,M3.5.0,M10.5.0/3"
		sydney = "AEST-10AEDT,M10.1.0,M4.1.0/3"
	)
	for _, c := range []struct{ rule, utc, want string }{
		{"JST-9", "2026-12-31 20:00:00", "2027-01-01 05:00:00 JST"},
		{"JST-9", "1970-01-01 00:00:01", "1970-01-01 09:00:01 JST"},
		{"UTC+3", "2026-07-01 12:00:00", "2026-07-01 09:00:00 UTC"},
		{"<+0545>-5:45", "2026-07-01 12:00:00", "2026-07-01 17:45:00 +0545"},
		{berlin, "2026-03-29 00:59:59", "2026-03-29 01:59:59 CET"},
		{berlin, "2026-03-29 01:00:00", "2026-03-29 03:00:00 CEST"},
		{berlin, "2026-10-25 02:00:00", "2026-10-25 03:00:00 CET"},
		{sydney, "2026-01-01 00:00:00", "2026-01-01 11:00:00 AEDT"},
		{sydney, "2026-07-01 00:00:00", "2026-07-01 10:00:00 AEST"},
		{"AAA5BBB", "2026-07-01 12:00:00", "2026-07-01 08:00:00 BBB"},
		{"Nowhere/City", "2026-07-01 12:00:00", "2026-07-01 12:00:00 UTC"},
		{"JST-9\nx", "2026-07-01 12:00:00", "2026-07-01 12:00:00 UTC"},
	} {
		zone, err := zoneOfRule(c.rule)
		require.NoError(t, err, c.rule)
		moment, err := time.Parse(time.DateTime, c.utc)
		require.NoError(t, err)
		assert.Equal(t, c.want, moment.In(zone).Format(time.DateTime+" MST"), c.rule)

		read, err := time.ParseInLocation(time.DateTime, c.want[:len(time.DateTime)], zone)
		require.NoError(t, err)
		assert.Equal(t, moment, read.UTC(), c.rule)
	}
}
