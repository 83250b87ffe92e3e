package specflags

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestParseBegin_TakesTheFormsOfSlurmAndOfMuster(t *testing.T) {
	now := time.Date(2027, 1, 5, 15, 53, 22, 0, time.FixedZone("CET", 3600))
	for text, want := range map[string]string{
		// Slurm 22.05 has given these answers.
		"now": "01-05 15:53:22", "now+60": "01-05 15:54:22", "now+1minutes": "01-05 15:54:22", "now-1hour": "01-05 14:53:22",
		"00:01": "01-06 00:01:00", "23:59": "01-05 23:59:00", "noon": "01-06 12:00:00", "teatime": "01-05 16:00:00",
		"today": "01-05 00:00:00", "midnight": "01-06 00:00:00", "tomorrow": "01-06 00:00:00", "tomorrowT10:00": "01-06 10:00:00",
		"2027-03-01T10:00": "03-01 10:00:00", "01/05": "01-05 00:00:00", "03/01/27": "03-01 00:00:00", "10:30:00": "01-06 10:30:00",

		"2h": "01-05 17:53:22", "in 90 min": "01-05 17:23:22", "now+1h30m": "01-05 17:23:22", "+1d": "01-06 15:53:22",
		"1-00:00:00": "01-06 15:53:22", "2027-03-01 10:00:00 UTC": "03-01 11:00:00", "2027-03-01T10:00-05:00": "03-01 16:00:00",
		"14:00 UTC": "01-06 15:00:00", "15:00Z": "01-05 16:00:00", "@1800000000": "01-15 09:00:00",
	} {
		begin, err := ParseBegin(text, now)
		require.NoError(t, err, text)
		assert.Equal(t, "2027-"+want, begin.In(now.Location()).Format(time.DateTime), text)
	}
	begin, err := ParseBegin("01/01", now)
	require.NoError(t, err)
	assert.Equal(t, 2028, begin.Year())

	for _, text := range []string{"", " ", "soon", "60", "2027-02-30", "13/13", "now+", "24:61"} {
		_, err := ParseBegin(text, now)
		assert.Error(t, err, "%q", text)
	}
}

func TestReadBegin_WarnsOfLikelyMistakes(t *testing.T) {
	for text, want := range map[string]string{
		"2020-01-01": "^is in the past", "01.02.67": "^is read as 2067-01-02 00:00", "now": "^$", "18:00": "^$", "2h": "^$", "tomorrow": "^$",
	} {
		_, warning, err := readBegin(text)
		require.NoError(t, err, text)
		assert.Regexp(t, want, warning, text)
	}
}
