package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
)

const sbatchSleep = "sbatch --export NONE --parsable --wrap sleep "

func TestNumbers_MeanOneJobOrTask(t *testing.T) {
	t.Parallel()
	p := newKindsPool(t, true)
	p.must(t, "submit --export NONE --name wrap-3 -- sleep")
	require.Equal(t, "4", p.must(t, sbatchSleep+"--array 0-1"))
	p.awaitLive(t, "wrap-4")
	p.expect(t, "logs 4_1", 0, `wrap-4-1`)
	p.expect(t, "explain 6/0", 0, `wrap-4-1`)
	p.expect(t, "cancel 5 --wait", 0, `^Canceled task wrap-4-0\.`)
	p.expect(t, "cancel 4_2", 1, `there is no job wrap-4-2`)
	p.expect(t, "sacct -nXP -o JobID -j 6,5,999", 0, `^4_0\n4_1\n$`)

	p.must(t, "again done")
	p.expect(t, "explain 1", 1, `1 is an earlier run of job done`)
}

func TestSbatch_DependenciesHoldNumbers(t *testing.T) {
	t.Parallel()
	p := newKindsPool(t, true)
	requireNeverRuns := func(submission string) {
		t.Helper()
		id := strings.TrimPrefix(p.must(t, submission), "sleep-")
		p.expect(t, "sacct -nXP -o State,Reason -j "+id, 0, `^CANCELLED\|DependencyNeverSatisfied\n$`)
	}
	require.Equal(t, "2", p.must(t, sbatchSleep+"--array 0-1"))
	require.Equal(t, "5", p.must(t, sbatchSleep))
	p.must(t, "cancel 2 5 --wait")
	p.must(t, "submit --export NONE --name wrap-5 --replace -- sleep")
	requireNeverRuns(sbatchSleep + "-d afterok:5")
	requireNeverRuns("submit --export NONE --after 5 -- sleep")

	p.must(t, "cluster set ended-worlds=0")
	(&teamsPool{kindsPool: p}).awaitHistory(t, "wrap-2")
	requireNeverRuns(sbatchSleep + "-d afterok:2_0:2_1")
	p.expect(t, sbatchSleep+"-d afterok:3", 1, `--dependency: the outcome of 3 is no longer kept`)
	p.expect(t, sbatchSleep+"-d afterany:3,afterok:999", 1, `no job has had the number 999`)
	p.expect(t, sbatchSleep+"-d afternotok:3", 0, `there is no job 3, so this one does not wait`)
}

func TestScancel_StopsOnlyOwnJobsAndThoseAtOnce(t *testing.T) {
	p := newKindsPool(t, true)
	t.Setenv("USER", "ann")
	p.must(t, "submit --export NONE --name plain -- sleep")
	p.must(t, "submit --export NONE --name tasks --array 0 -- sleep")
	_, err := p.cluster.UpsertWorld(t.Context(), &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{World: "unsigned", Shape: &musterv1.Shape{}}})
	require.NoError(t, err)
	t.Setenv("USER", "bob")
	for _, name := range []string{"own-a", "own-b"} {
		p.must(t, "submit --export NONE --on rack=none --name "+name+" -- sleep")
	}
	p.expect(t, "scancel -n plain", 0, `^$`)
	p.expect(t, "scancel --me", 0, `left out 1 job without a known submitter`)
	p.expect(t, "squeue -h -S j -o %j:%u", 0, `^plain:ann\ntasks:ann\nunsigned:root\n$`)
	p.expect(t, "squeue -h --me -o %j:%u", 0, `^unsigned:root\n$`)
	p.must(t, "scancel -n unsigned")
	p.expect(t, "squeue -h --me", 0, `^$`)

	view, err := p.cluster.View(t.Context(), &musterv1.ViewRequest{NameContains: "own-", IncludeEnded: true})
	require.NoError(t, err)
	assert.Equal(t, view.Worlds[0].Condition.SinceNs, view.Worlds[1].Condition.SinceNs, "one request has stopped both")
}

func TestQueries_VisitOnlyWhatTheyName(t *testing.T) {
	t.Parallel()
	p := newKindsPool(t, false)
	const arrays = 33 // their worlds are more than one page may visit
	for i := range arrays {
		p.must(t, fmt.Sprintf("submit --export NONE --on rack=none --array 0-63 --name a%dx -- sleep", i))
	}
	page, err := p.cluster.View(t.Context(), &musterv1.ViewRequest{Job: "a9x", OmitProcs: true})
	require.NoError(t, err)
	assert.Len(t, page.Worlds, 64)
	assert.Empty(t, page.NextPageToken)

	var ownNumbers []string // those of all tasks but the first of each array
	for i := range arrays {
		for index := 1; index < 64; index++ {
			ownNumbers = append(ownNumbers, fmt.Sprint(3+65*i+index))
		}
	}
	assert.Equal(t, strings.Repeat("1-63\n", arrays), p.must(t, "squeue -h -o %K -j "+strings.Join(ownNumbers, ","))+"\n")
}

func TestSbatch_WaitsWithoutRecords(t *testing.T) {
	t.Parallel()
	p := newKindsPool(t, true)
	p.must(t, "cluster set retention=0 history=0 ended-worlds=0")
	done := make(chan struct{})
	go func() {
		defer close(done)
		p.expect(t, sbatchSleep+"--wait", 1, `^2\n$`) // the code of a cancelled job, and no error
	}()
	p.awaitLive(t, "wrap-2")
	p.must(t, "scancel 2")
	select {
	case <-done:
	case <-time.After(need.Patience):
		t.Fatal("sbatch still waits")
	}
	p.expect(t, sbatchSleep+"-d afterok:1", 1, `the outcome of 1 is no longer kept`)
	p.expect(t, sbatchSleep+"-d afterany:1", 0, `there is no job 1, so this one does not wait`)
}

func TestScontrol_KeepsWhatUsersWrote(t *testing.T) {
	t.Parallel()
	p := newKindsPool(t, true)
	p.expect(t, "scontrol show job "+p.must(t, sbatchSleep+"--comment YQ=="), 0, `\n   Comment=YQ==\n`)
	file := filepath.Join(t.TempDir(), "hosts")
	for _, content := range []string{"\uFEFFv1 # v3 is down\r\nv2\r\n", "\xff\xfev\x001\x00\n\x00v\x002\x00"} {
		require.NoError(t, os.WriteFile(file, []byte(content), 0o600))
		assert.Equal(t, "v[1-2]", p.must(t, "scontrol show hostlist "+file))
	}
}
