package batch

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
)

func TestSacct_NoonIsAtTwelveWhenClocksChange(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	require.NoError(t, err)
	noon, err := slurm.ParseMoment("noon", time.Date(2026, 3, 29, 18, 0, 0, 0, berlin), slurm.ThisYear)
	require.NoError(t, err)
	assert.Equal(t, 12, noon.Hour())
}

func TestSinfo_NamesTheTypeOfGPUs(t *testing.T) {
	for label, want := range map[string]string{"a100": "gpu:a100:4\n", "RTX 4090": "gpu:RTX_4090:4\n", "a:b": "gpu:4\n"} {
		hosts := recordedHosts()[:1]
		hosts[0].Labels = []*musterv1.Label{{Key: slurm.GPULabel, Value: label}}
		assert.Equal(t, want, sinfoText(t, hosts, "-ho", "%G"))
	}
}

func TestOptions_OfNewerSlurmKeepOldAbbreviations(t *testing.T) {
	for _, options := range []slurm.Options{slurm.SbatchOptions(), slurm.SallocOptions(), slurm.SrunOptions()} {
		given, _, err := options.Parse(strings.Fields("--segment 4 --oom-kill-step=1 --consolidate-segments --cons ib --tres-bind x"), "")
		require.NoError(t, err)
		assert.Equal(t, "ib", given.Value("constraint"))
		_, err = given[len(given)-1:].Check()
		assert.ErrorContains(t, err, "use --gpu-bind")
	}
	parsedCall(t, squeueOptions, "--only-job-state")
}

func TestSbatch_DropsTheSizeOfAnEnclosingJob(t *testing.T) {
	t.Setenv("MUSTER_RUN", "")
	t.Setenv("SLURM_MPI_TYPE", "pmi2")
	for _, name := range []string{"SLURM_JOB_ID", "SLURM_GPUS_PER_NODE", "SLURM_NTASKS", "SLURM_MEM_PER_CPU", "SLURM_ARRAY_TASK_ID"} {
		t.Setenv(name, "2")
		variables := (&submission{}).exportAll()
		assert.Empty(t, variables[name], name)
		assert.Equal(t, "pmi2", variables["SLURM_MPI_TYPE"])
	}
}

func TestRows_AreCompletingWhileRanksStopForARestart(t *testing.T) {
	for health, want := range map[musterv1.Health]jobState{musterv1.Health_HEALTH_ALIVE: stateCompleting, musterv1.Health_HEALTH_STOPPED: statePending} {
		w := taskWorld(0, musterv1.Status_STATUS_RESTARTING)
		w.Stop, w.Procs[0].Health = 7, health
		r := rowOfRoot(summaryOf(1, "a", musterv1.Status_STATUS_RESTARTING, "v1"))
		r.setWorld(w)
		assert.Equal(t, want, r.state)
	}
}
