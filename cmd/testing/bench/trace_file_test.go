package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const traceHeader = "id,submission_time,duration,num_gpu\n"

func TestParseTrace_ReadsOtherForms(t *testing.T) {
	t.Parallel()
	const plain = traceHeader + "a,10,60,1\nb,70,3600,16\n"
	for _, text := range []string{
		plain, strings.ReplaceAll(plain, ",", ";"), strings.ReplaceAll(plain, ",", "\t"), "\ufeff" + strings.ReplaceAll(plain, "\n", "\r\n"),
		"Jobs of \"March\n\n" + plain + ",,,\nTotal,80,3660,17\n", "NUM_GPU, Duration, submission_time\n16,3600.0,70\n1,60,10",
	} {
		trace, err := parseTrace(text)
		require.NoError(t, err, text)
		require.Equal(t, []job{{work: time.Minute, gpus: 1}, {arrives: time.Minute, work: time.Hour, gpus: 16}}, trace, text)
	}
}

func TestParseTrace_NamesTheCause(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"a,1,2,3": "no line names the columns", traceHeader: "no jobs", "i\x00d\x00": "UTF-16",
		"title\n" + traceHeader + "a,1,2": "line 3 has 3 cells", traceHeader + "a,1,1.234,1": `line 2 has the duration "1.234"`,
		traceHeader + "a,NaN,1,1": "submission_time", traceHeader + "a,1,1,0": "num_gpu",
	} {
		_, err := parseTrace(text)
		require.ErrorContains(t, err, want)
	}
}

func TestScheduler_ReplaysAFile(t *testing.T) {
	t.Parallel()
	cfg, out := &schedulerConfig{trace: filepath.Join(t.TempDir(), "trace.csv"), assumed: defaults}, &strings.Builder{}
	require.NoError(t, os.WriteFile(cfg.trace, []byte(traceHeader+"a,0,600,12\nb,5,0,1\nc,9,600,6\n"), 0o600))
	require.NoError(t, cfg.printReplays(t.Context(), out))
	require.Regexp(t, `(?m)^needless preemptions( +0){4}$`, out.String())
	cfg.hosts = 1
	require.ErrorContains(t, cfg.printReplays(t.Context(), out), "a job needs 12 GPUs")
}
