package batch

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/slurm"
)

func TestAccountPeriod_IsInThisYearUnlessItStartsInTheFuture(t *testing.T) {
	now := time.Date(2028, 1, 5, 12, 0, 0, 0, time.UTC)
	for _, c := range []struct{ start, end, want string }{
		{"1/1", "12/31", "2028-01-01 2028-12-31"},
		{"2027-12-01", "12/31", "2027-12-01 2028-12-31"},
		{"12/1", "12/31", "2027-12-01 2027-12-31"},
		{"12/1", "1/3", "2027-12-01 2028-01-03"},
		{"2/29", "3/1", "2028-02-29 2028-03-01"},
	} {
		given := slurm.Settings{
			{Option: &slurm.Option{Name: "starttime"}, Value: c.start},
			{Option: &slurm.Option{Name: "endtime"}, Value: c.end},
		}
		p, err := newAccountPeriod(given, &jobQuery{}, now)
		require.NoError(t, err)
		assert.Equal(t, c.want, p.start.Format(time.DateOnly)+" "+p.end.Format(time.DateOnly))
	}
}

func TestParseMoment_ReadsTheFormsOfSlurm(t *testing.T) {
	now := time.Date(2027, 3, 10, 14, 30, 15, 0, time.FixedZone("", 9*3600))
	for want, texts := range map[string][]string{
		"1970-01-01 00:00:01": {"1970-01-01-00:00:01", "1970-01-01T00:00:01"},
		"2027-02-03 16:00:00": {
			"2027-02-03T16:00", "2027-02-03 16:00", "2027-02-03-4:00pm", "02/03/27-16:00", "02/03T16:00:00", "02.03 4:00 PM",
			"020327-16:00", "0203-teatime", "16:00 2027-02-03", "uts1801638000",
		},
		"2027-03-10 00:00:00": {"today", "midnight", "12:00AM", "2027-03-10", "03/10", " today\n"},
		"2027-03-10 12:00:00": {"noon", "today-noon", "noon today", "12:00 pm", "todayT12:00"},
		"2027-03-11 15:00:00": {"tomorrow fika"},
		"2027-03-10 14:30:15": {"now"},
		"2027-03-08 14:30:15": {"now-2days", "now -48hours"},
		"2027-03-31 00:00:00": {"03/31"},
		"2026-12-24 00:00:00": {"12/24", "1224"},
	} {
		for _, text := range texts {
			got, err := slurm.ParseMoment(text, now, slurm.LatestYear)
			if assert.NoError(t, err, text) {
				assert.Equal(t, want, got.Format(time.DateTime), text)
			}
		}
	}
	for _, text := range []string{"", "-", "T", "25:00", "13:00pm", "02/29", "2027-02-30", "2027-02-03T", "10:00 11:00", "uts", "uts-1", "now-1eon"} {
		_, err := slurm.ParseMoment(text, now, slurm.LatestYear)
		assert.ErrorIs(t, err, slurm.ErrTime, text)
	}
}
