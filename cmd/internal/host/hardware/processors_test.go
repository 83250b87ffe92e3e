package hardware

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCheckProcessors(t *testing.T) {
	require.EqualError(t, checkProcessors(8, 1, 64, true),
		"8 ranks share only 1 of this machine's 64 CPUs: give srun and sbatch --cpus-per-task 8 or more")
	require.ErrorContains(t, checkProcessors(3, 2, 4, false), "widen the CPU affinity")
	require.NoError(t, checkProcessors(8, 8, 64, true))
	require.NoError(t, checkProcessors(3, 2, 2, false), "a whole laptop")
	require.NoError(t, checkProcessors(3, 2, 0, false), "an unknown machine")
	for list, want := range map[string]int{"0\n": 1, "0-63\n": 64, "0-3,8,10-11\n": 7, "": 0, "all": 0} {
		require.Equal(t, want, countProcessors(list), list)
	}
}
