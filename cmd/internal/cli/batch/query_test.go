package batch

import (
	"bytes"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
)

var recordedAt = time.Date(2026, 12, 30, 7, 28, 48, 0, time.Local)

// parsedCall returns a call with the words of a command line.
func parsedCall(t testing.TB, options func() slurm.Options, words ...string) *call {
	k := &call{Globals: &base.Globals{}, cmd: &cobra.Command{Use: "test"}}
	require.NoError(t, k.parse(syntax{options: options}, words))
	return k
}

func summaryOf(id uint64, name string, status musterv1.Status, hosts string) *musterv1.JobSummary {
	startMs := recordedAt.Add(-4 * time.Second).UnixMilli()
	job := &musterv1.JobSummary{
		Job: "job", Generation: id, Kind: musterv1.JobSummary_KIND_WORLD, Status: status, Ranks: 1, Hosts: hosts,
		Labels: []*musterv1.Label{{Key: slurm.LabelName, Value: name}}, SubmittedUnixMs: startMs,
	}
	if hosts != "" {
		job.StartedUnixMs = startMs
	}
	return job
}

func rowOfRoot(job *musterv1.JobSummary) *jobRow {
	r := rowOfSummary(job, recordedAt)
	r.user, r.uid = "root", "0"
	return r
}

// recordedRows are the jobs for which the answers of Slurm 22.05 in this file were recorded.
func recordedRows() (rows []*jobRow) {
	bad := summaryOf(18, "qbad", musterv1.Status_STATUS_FAILED, "v1")
	bad.ExitCode = 3
	killed := summaryOf(19, "qkill", musterv1.Status_STATUS_FAILED, "v1")
	killed.ExitCode, killed.Reason = 137, "rank 0 on v1 was ended by SIGKILL"
	long := summaryOf(20, "qlong", musterv1.Status_STATUS_LIVE, "v[1-2]")
	long.Ranks, long.RanNs, long.TimeLimitNs = 2, 4e9, int64(90*time.Minute)
	long.Labels = append(long.Labels, &musterv1.Label{Key: slurm.LabelCPUs, Value: "4"})
	next := summaryOf(21, "qnext", musterv1.Status_STATUS_PENDING, "")
	next.Obstacle = musterv1.JobSummary_OBSTACLE_DEPENDENCY
	for _, job := range []*musterv1.JobSummary{summaryOf(17, "qgood_long_name", musterv1.Status_STATUS_COMPLETED, "v1"), bad, killed, long, next} {
		rows = append(rows, rowOfRoot(job))
	}
	array := arrayOf(taskWorld(0, musterv1.Status_STATUS_LIVE), taskWorld(1, musterv1.Status_STATUS_LIVE))
	for index := range uint32(10) {
		array.add(&musterv1.TasksResponse_Task{Index: index, Status: musterv1.Status_STATUS_PENDING})
	}
	return append(rows, array.rows...)
}

// arrayOf begins the rows of array 22, which runs two tasks at once.
func arrayOf(worlds ...*musterv1.WorldView) *arrayRows {
	job := summaryOf(22, "qarr", musterv1.Status_STATUS_LIVE, "v1")
	job.Kind, job.Parts = musterv1.JobSummary_KIND_ARRAY, &musterv1.JobSummary_Parts{Running: 2}
	spec := &musterv1.JobSpec{Roles: []*musterv1.RoleSpec{{}}, Array: &musterv1.Array{AtOnce: 2}}
	return newArrayRows(rowOfRoot(job), spec, worlds)
}

func taskWorld(index uint32, status musterv1.Status) *musterv1.WorldView {
	return &musterv1.WorldView{
		Generation: 25 + uint64(index), Replica: &musterv1.Replica{Generation: 22, Number: index}, TimeUsedNs: 4e9,
		Condition: &musterv1.Condition{Status: status}, Procs: []*musterv1.ProcView{{Machine: "v1"}},
	}
}

func squeueText(t testing.TB, rows []*jobRow, words ...string) string {
	report, err := newQueueReport(parsedCall(t, squeueOptions, words...), &jobQuery{})
	require.NoError(t, err)
	var out bytes.Buffer
	require.NoError(t, report.print(&out, rows))
	return out.String()
}

func sacctText(t *testing.T, rows []*jobRow, words ...string) string {
	report, err := newAccountReport(parsedCall(t, sacctOptions, words...))
	require.NoError(t, err)
	var out bytes.Buffer
	require.NoError(t, report.print(&out, rows))
	return out.String()
}

func TestSqueue_PrintsAsSlurm(t *testing.T) {
	assert.Equal(t, `
             JOBID PARTITION     NAME     USER ST       TIME  NODES NODELIST(REASON)
                17       all qgood_lo     root CD       0:00      1 v1
                18       all     qbad     root  F       0:00      1 (NonZeroExitCode)
                19       all    qkill     root  F       0:00      1 (JobLaunchFailure)
                21       all    qnext     root PD       0:00      1 (Dependency)
        22_[2-9%2]       all     qarr     root PD       0:00      1 (JobArrayTaskLimit)
                20       all    qlong     root  R       0:04      2 v[1-2]
              22_0       all     qarr     root  R       0:04      1 v1
              22_1       all     qarr     root  R       0:04      1 v1
`[1:], squeueText(t, recordedRows()))
	for want, words := range map[string][]string{
		"NAME | NAME|NAME        |NAME|J x\nqlong|qlong|qlong       |qlong|2 x\n":                      {"-o", "%5j|%.5j|%12j|%.j|%1i x"},
		"1:30:00 1:29:56 2026-12-30T07:28:44 2026-12-30T08:58:44 4 2 v1 N/A\n":                         {"-ho", "%l %L %S %e %C %c %B %K"},
		"20                  qlong     RUNNINGroot|v[1-2]  x0:04\n":                                    {"-hO", "jobid,name:5,state:.12,username:|,nodelist:8x,timeused:."},
		"                20       all    qlong     root  RUNNING       0:04   1:30:00      2 v[1-2]\n": {"-hl"},
	} {
		assert.Equal(t, want, squeueText(t, recordedRows()[3:4], words...))
	}
	assert.Equal(t, "22_[2-9%2] 22 22 2-9%2\n22_0 25 22 0\n22_1 26 22 1\n", squeueText(t, recordedRows()[5:], "-ho", "%i %A %F %K"))
	assert.Equal(t, "22_0\n22_1\n22_2\n22_3\n22_4\n22_5\n22_6\n22_7\n22_8\n22_9\n", squeueText(t, recordedRows()[5:], "-rhSi", "-o%i"))
	assert.Equal(t, "21\n20\n19\n18\n17\n", squeueText(t, recordedRows()[:5], "-hS", "-i", "-o%i"))
}

func TestSacct_PrintsAsSlurm(t *testing.T) {
	assert.Equal(t, strings.ReplaceAll(`
JobID           JobName  Partition    Account  AllocCPUS      State ExitCode
------------ ---------- ---------- ---------- ---------- ---------- --------
17           qgood_lon+        all       root          1  COMPLETED      0:0
17.batch          batch                  root          1  COMPLETED      0:0
18                 qbad        all       root          1     FAILED      3:0
18.batch          batch                  root          1     FAILED      3:0
19                qkill        all       root          1     FAILED      0:9
19.batch          batch                  root          1  CANCELLED      0:9
20                qlong        all       root          4    RUNNING      0:0
20.batch          batch                  root          2    RUNNING      0:0
21                qnext        all       root          1    PENDING      0:0
22_0               qarr        all       root          1    RUNNING      0:0
22_0.batch        batch                  root          1    RUNNING      0:0
22_1               qarr        all       root          1    RUNNING      0:0
22_1.batch        batch                  root          1    RUNNING      0:0
22_[2-9%2]         qarr        all       root          1    PENDING      0:0
`[1:], "\n", " \n"), sacctText(t, recordedRows()))
	long := recordedRows()[3:4]
	long[0].spec = &musterv1.WorldSpec{Resources: &musterv1.Resources{MemoryBytes: 100 << 20}}
	for words, want := range map[string]string{
		"-Xp -o jobid,state":                                "JobID|State|\n20|RUNNING|\n",
		"-X -o jobid%3,jobname%-7 -o state%5":               "Job JobName State \n--- ------- ----- \n 20 qlong   RUNN+ \n",
		"-XnP -o jobi,sta,elap,alloc,timelimit,end,reqtres": "20|2026-12-30T07:28:44|00:00:04|4|01:30:00|Unknown|billing=4,cpu=4,mem=200M,node=2\n",
		"-XnP --units=G --delimiter=, -o reqmem,cputimeraw": "0.20G,16\n",
	} {
		assert.Equal(t, want, sacctText(t, long, strings.Fields(words)...))
	}
}

func TestRows_TellEndsApart(t *testing.T) {
	for _, c := range []struct {
		code         uint32
		reason, want string
	}{
		{124, "reached its time limit of 1m0s", "TIMEOUT|0:0"},
		{124, "rank 0 on v1 exited with code 124: out of memory", "FAILED|124:0"},
		{93, "host v1 was lost", "NODE_FAIL|0:0"},
		{93, "rank 0 on v1 exited with code 93", "FAILED|93:0"},
		{137, "rank 0 on v1 ended: out of memory: the limit is 1 GiB", "OUT_OF_MEMORY|0:125"},
		{137, "rank 0 on v1 exited with code 137", "FAILED|9:0"},
		{1, "it waited for job a-1, which has ended Failed: rank 0 on v1 exited with code 3", "CANCELLED|0:0"},
	} {
		job := summaryOf(1, "a", musterv1.Status_STATUS_FAILED, "v1")
		job.ExitCode, job.Reason = c.code, c.reason
		assert.Equal(t, c.want+"\n", sacctText(t, []*jobRow{rowOfRoot(job)}, "-XnPo", "state,exitcode"), c.reason)
	}
}

func TestRows_IgnoreTheWordsOfTypedSummaries(t *testing.T) {
	for failure, want := range map[musterv1.Failure]string{
		musterv1.Failure_FAILURE_EXIT: "FAILED|9:0", musterv1.Failure_FAILURE_SIGNAL: "FAILED|0:9",
		musterv1.Failure_FAILURE_OUT_OF_MEMORY: "OUT_OF_MEMORY|0:125", musterv1.Failure_FAILURE_HOST: "NODE_FAIL|0:0",
	} {
		job := summaryOf(1, "a", musterv1.Status_STATUS_FAILED, "v1")
		job.ExitCode, job.Failure, job.Reason = 137, failure, "it waited for nothing"
		assert.Equal(t, want+"\n", sacctText(t, []*jobRow{rowOfRoot(job)}, "-XnPo", "state,exitcode"))
	}
	job := summaryOf(1, "a", musterv1.Status_STATUS_PENDING, "")
	job.Obstacle, job.Reason = musterv1.JobSummary_OBSTACLE_DEPENDENCY, "cannot run; an earlier job"
	assert.Equal(t, "Dependency", rowOfRoot(job).reason)
}

func TestRows_LookEndedOnlyAfterTheEnd(t *testing.T) {
	for status, want := range map[musterv1.Status]jobState{
		musterv1.Status_STATUS_RESTARTING: statePending, musterv1.Status_STATUS_STOPPING: stateCompleting,
		musterv1.Status_STATUS_UNHEALTHY: stateRunning, musterv1.Status_STATUS_STARTING: stateRunning,
	} {
		assert.Equal(t, want, rowOfRoot(summaryOf(1, "a", status, "v1")).state)
	}
	retried := arrayOf(taskWorld(0, musterv1.Status_STATUS_FAILED))
	retried.add(&musterv1.TasksResponse_Task{Index: 0, Status: musterv1.Status_STATUS_PENDING})
	assert.Equal(t, "22_0 PD\n", squeueText(t, retried.rows, "-ho", "%i %t"))
}

func TestRows_OfForgottenTasksAreShared(t *testing.T) {
	array := arrayOf()
	for index := range uint32(100_000) {
		array.add(&musterv1.TasksResponse_Task{Index: index, Status: musterv1.Status_STATUS_FAILED, Code: proto.Uint32(1 + index%2)})
	}
	require.Len(t, array.rows, 2)
	array.rows[1].indexes = array.rows[1].indexes[:2]
	assert.Equal(t, "22_1|FAILED|2:0\n22_3|FAILED|2:0\n", sacctText(t, array.rows[1:], "-nPb"))
}

func TestNames_NeverBreakARow(t *testing.T) {
	rows := []*jobRow{rowOfRoot(summaryOf(1, "ä|b\n\x1b[2J", musterv1.Status_STATUS_LIVE, "v1"))}
	assert.Equal(t, "1|ä_b  [2J|ä\n", squeueText(t, rows, "-ho", "%i|%j|%1j"))
	assert.Equal(t, "1|ä_b  [2J\n", sacctText(t, rows, "-XnPo", "jobid,jobname"))
	record := fillRecord(jobRecord, queueFields(), rows[0], rows[0].recordValues(true), true)
	assert.Regexp(t, `^JobId=1 JobName=ä\|b  \[2J UserId=[ -~]+\n$`, record)
}

func TestShowJob_NamesTheScriptAndItsFiles(t *testing.T) {
	r := recordedRows()[6]
	stored := slurm.Batch{SubmitDir: "/home/ann", Output: "slurm-%A_%a.out", Error: "/logs/%x-%j.err"}
	r.spec = &musterv1.WorldSpec{Exec: &musterv1.Exec{
		Program: "/bin/bash", Args: []string{"job.sh", "a", "b"}, Script: "job.sh", WorkingDirectory: "/project",
		Variables: []*musterv1.Label{{Key: slurm.BatchVariable, Value: stored.Encode()}},
	}}
	record := fillRecord(jobRecord, queueFields(), r, r.recordValues(false), false)
	assert.Contains(t, record, "JobId=26 ArrayJobId=22 ArrayTaskId=1 ArrayTaskThrottle=2 JobName=qarr\n")
	assert.Contains(t, record, "\n   NodeList=v1\n   BatchHost=v1\n")
	assert.Contains(t, record, `
   Command=/home/ann/job.sh a b
   WorkDir=/project
   StdErr=/logs/qarr-26.err
   StdIn=/dev/null
   StdOut=/project/slurm-22_1.out
`)
}

func TestSacct_SelectsByPeriod(t *testing.T) {
	r := recordedRows()[1]
	r.end = recordedAt.Add(-2 * time.Second)
	for words, isListed := range map[string]bool{
		"": true, "-S now-1": false, "-S 07:28 -E now": true, "-S 12/29 -E today": false, "-S 2026-12-30T07:29": false,
		"-s F": false, "-s F -S now-1hour": false, "-s F -S now-1hour -E now": true, "-s R -S now-1days -E now": true,
		"-s F -j 18": true, "-s CD -j 18": false, "-S 1230 -E noon": true,
	} {
		k := parsedCall(t, sacctOptions, strings.Fields(words)...)
		q, err := k.newJobQuery(valuesOf(k.given, "jobs"))
		require.NoError(t, err)
		period, err := newAccountPeriod(k.given, q, recordedAt)
		require.NoError(t, err, words)
		assert.Equal(t, isListed, !period.excludes(r), words)
	}
}

func TestFoldIndexes(t *testing.T) {
	assert.Equal(t, "2-3,6,8-9", foldIndexes([]uint32{2, 3, 6, 8, 9}))
	assert.Equal(t, "1,4,7", foldIndexes([]uint32{1, 4, 7}))
	assert.Equal(t, "0-20:2", foldIndexes([]uint32{0, 2, 4, 6, 8, 10, 12, 14, 16, 18, 20}))
}

// FuzzQueryParsers: no text panics, and an id that squeue prints means the same elements again.
func FuzzQueryParsers(f *testing.F) {
	for _, seed := range []string{
		"7_[0-999999999999:3,5%2],8_*", "7_[", "%.18i %9P|%", "%99999999999999999999j", "JobID:.9|,name:", "jobname%-9223372036854775808", "now-9weeks",
		"7_30,7_[2-20:4,3-5],7_1",
	} {
		f.Add(seed)
	}
	fields, columns := queueFields(), accountColumns("", false)
	f.Fuzz(func(t *testing.T, text string) {
		rows := recordedRows()
		for _, parse := range []func(string) (*layout[*jobRow], error){fields.parseLetters, fields.parseNames} {
			if l, err := parse(text); err == nil {
				require.NoError(t, l.print(io.Discard, eachRow(rows, (*jobRow).mayFold), true))
			}
		}
		if chosen, err := parseAccountFormat(columns, text); err == nil {
			require.NoError(t, (&accountReport{columns: chosen, titles: true, showsJobs: true, showsSteps: true}).print(io.Discard, rows))
		}
		_, _ = slurm.ParseMoment(text, recordedAt, slurm.LatestYear)
		ids, _ := parseJobIDs([]string{text})
		selection := newIndexSelection(ids)
		for index := range uint32(50) {
			require.Equal(t, slices.ContainsFunc(ids, func(id jobID) bool { return id.includes(index) }), selection.includes(index))
		}
		for _, id := range ids {
			r := rows[len(rows)-1]
			r.indexes = nil
			for index := range uint32(50) {
				if id.includes(index) {
					r.indexes = append(r.indexes, index)
				}
			}
			printed, err := parseJobID(r.id())
			require.NoError(t, err)
			for index := range uint32(50) {
				require.True(t, r.indexes == nil || printed.includes(index) == id.includes(index))
			}
		}
	})
}

// BenchmarkSqueue measures the work of squeue after it has received 10,000 jobs.
func BenchmarkSqueue(b *testing.B) {
	listing := &musterv1.ListJobsResponse{NowUnixMs: recordedAt.UnixMilli()}
	for id := range uint64(5000) {
		listing.Jobs = append(listing.Jobs,
			summaryOf(2*id+1, "train", musterv1.Status_STATUS_LIVE, "gpu[01-02]"), summaryOf(2*id+2, "eval", musterv1.Status_STATUS_PENDING, ""))
	}
	for b.Loop() {
		squeueText(b, (&jobQuery{}).wholeJobs(listing, newUserNames(&musterv1.WhoAmIResponse{})))
	}
}

func TestUsers_WhoShareTheSecretOwnOnlyTheirJobs(t *testing.T) {
	t.Setenv("USER", "bob")
	listing := &musterv1.ListJobsResponse{}
	for i, submitter := range []string{"bob", "alice", "root"} {
		listing.Jobs = append(listing.Jobs, &musterv1.JobSummary{
			Generation: uint64(i + 1), Owner: "root", Labels: []*musterv1.Label{{Key: slurm.LabelUser, Value: submitter}},
		})
	}
	selected := func(q jobQuery) (names []string) {
		for _, r := range q.wholeJobs(listing, newUserNames(&musterv1.WhoAmIResponse{Owner: "root"})) {
			names = append(names, r.user)
		}
		return names
	}
	require.Equal(t, []string{"bob", "alice", "root"}, selected(jobQuery{}))
	require.Equal(t, []string{"bob"}, selected(jobQuery{mine: true}))
	require.Equal(t, []string{"bob"}, selected(jobQuery{users: []string{"bob"}}))
	require.Equal(t, []string{"alice"}, selected(jobQuery{users: []string{"alice"}}))

	// Jobs of `muster submit` have no label, and those of older releases no submitter at all.
	listing.Jobs = []*musterv1.JobSummary{
		{Generation: 1, Owner: "root", Submitter: "bob"}, {Generation: 2, Owner: "root", Submitter: "alice"}, {Generation: 3, Owner: "root"},
	}
	require.Equal(t, []string{"bob"}, selected(jobQuery{mine: true}))
	require.Equal(t, []string{"root"}, selected(jobQuery{users: []string{"root"}}))
	require.Equal(t, []string{"bob", "root"}, selected(jobQuery{mine: true, takesUnsigned: true}))
}
