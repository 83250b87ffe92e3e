package process

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

func TestTimeZone_MayBeARuleOfPOSIX(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	u := newBatchPool(t, 1, patientLease...).user(t)
	id := u.sh("sbatch --parsable --wait --wrap true")
	seconds, err := strconv.ParseInt(u.sh("SLURM_TIME_FORMAT=%s sacct -nXP -o End -j "+id), 10, 64)
	require.NoError(t, err)

	for rule, offset := range map[string]time.Duration{
		"JST-9":        9 * time.Hour,
		":<-0330>3:30": -210 * time.Minute,
		// Daylight saving time begins before each year and ends after it.
		"EST5EDT,0/-100,J365/100": -4 * time.Hour,
	} {
		local := func(later time.Duration) string {
			return time.Unix(seconds, 0).UTC().Add(offset + later).Format("2006-01-02T15:04:05")
		}
		sacct := "TZ='" + rule + "' sacct -nXP -o End"
		require.Equal(t, local(0), u.sh(sacct+" -j "+id), rule)
		require.Equal(t, local(0), u.sh(sacct+" -S "+local(-time.Minute)+" -E "+local(time.Minute)), rule)
		require.Empty(t, u.sh(sacct+" -S "+local(time.Minute)), rule)
	}
}
