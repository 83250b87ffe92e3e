package process

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

func TestTimeZone_IsTheNameOfAZone(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	u := newBatchPool(t, 1, patientLease...).user(t)
	id := u.sh("sbatch --parsable --wait --wrap true")
	seconds, err := strconv.ParseInt(u.sh("SLURM_TIME_FORMAT=%s sacct -nXP -o End -j "+id), 10, 64)
	require.NoError(t, err)
	end := func(offset time.Duration) string {
		return time.Unix(seconds, 0).UTC().Add(offset).Format("2006-01-02T15:04:05")
	}

	const sacct = " sacct -nXP -o End 2>&1 -j "
	require.Equal(t, end(9*time.Hour), u.sh("TZ=Asia/Tokyo"+sacct+id))
	require.Equal(t, end(0), u.sh("TZ=UTC0"+sacct+id))
	for _, zone := range []string{"JST-9", "Nowhere/City"} {
		require.Regexp(t, `^sacct: warning: TZ="`+zone+`" is not understood, so local times are in UTC.*\n`+end(0)+`$`, u.sh("TZ="+zone+sacct+id))
	}

	const warning = `TZ="JST-9" is not understood`
	const submit = "TZ=JST-9 muster submit --dry-run 2>&1 --begin "
	require.Regexp(t, "(?s)cannot read a local time: "+warning+".*exit 2$", u.sh(submit+"2200-01-01T18:00 -- true; echo exit $?"))
	require.NotContains(t, u.sh(submit+"2200-01-01T18:00+09:00 -- true"), warning)
	require.NotContains(t, u.sh(submit+"2h -- true"), warning)
	require.Regexp(t, "(?s)cannot read a local time: "+warning+".*exit 1$", u.sh("TZ=JST-9 sbatch --begin 18:00 --wrap true 2>&1; echo exit $?"))

	// A job inherits the variable, and its steps run as usual.
	u.sh("TZ=JST-9 sbatch --wait -o zone.out --wrap 'srun printenv TZ'")
	require.Equal(t, "JST-9", u.sh("cat zone.out"))
}
