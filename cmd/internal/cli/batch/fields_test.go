package batch

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestFields_OfSlurmAreAllAccepted(t *testing.T) {
	text, err := os.ReadFile("testdata/fields.txt")
	require.NoError(t, err)
	names := map[string][]string{}
	for line := range strings.Lines(string(text)) {
		words := strings.Fields(line)
		names[words[0]] = append(names[words[0]], words[1:]...)
	}
	squeueText(t, recordedRows(), "-O", strings.Join(names["squeue"], ","))
	sinfoText(t, recordedHosts(), "-O", strings.Join(names["sinfo"], ","))
	assert.Equal(t, strings.Join(names["sacct"], "|")+"\n", sacctText(t, nil, "-Po", strings.Join(names["sacct"], ",")))
	assert.ElementsMatch(t, names["sacct"], accountFieldNames())

	long := recordedRows()[3:4]
	assert.Len(t, strings.Split(sacctText(t, long, "-XnPo", "ALL"), "|"), len(names["sacct"]))
	assert.Regexp(t, `^Acc Adm All `, sacctText(t, long, "-o", "all%3"))
	assert.Len(t, strings.Split(squeueText(t, long, "-ho", "%all"), "|"), 52, "each letter is a field")
	assert.Regexp(t, `^AVAIL\|ACTIVE_FEATURES\|CPUS\|TMP_DISK\|`, sinfoText(t, recordedHosts(), "-O", "All"))
	assert.Equal(t, "OK|||0|0\n", squeueText(t, long, "-ho", "%h|%w|%z|%d|%O"))
	assert.Equal(t, "|00:00:00|0\n", sacctText(t, long, "-XnPo", "AdminComment,Planned,Restarts"))
	assert.Equal(t, "4\n", squeueText(t, recordedRows()[4:5], "-hO", "PendingTime:"))
	assert.Equal(t, "MaxRSS|ReqCPUS|Group|DerivedExitCode\n", sacctText(t, nil, "-Po", "max,req,g,d"), "released abbreviations")

	_, err = queueFields().parseNames("JobID,WCKei")
	assert.ErrorContains(t, err, `"WCKei"`)
	_, err = hostFields("all").parseLetters("%P %q")
	assert.ErrorContains(t, err, `"%q"`)
	_, err = parseAccountFormat(accountColumns("", false), "JobID,AdminComent")
	assert.ErrorContains(t, err, `"AdminComent"`)
}

func TestDates_FollowTheVariable(t *testing.T) {
	at := time.Date(2027, 1, 3, 7, 8, 9, 0, time.UTC)
	for format, want := range map[string]string{
		"standard":                "2027-01-03T07:08:09",
		"no conversion":           "2027-01-03T07:08:09",
		"%s":                      "1798960089",
		"%FT%T%z":                 "2027-01-03T07:08:09+0000",
		"%a %-d %^b %_H|%0e|%k%l": "Sun 3 JAN  7|03| 7 7",
		"%G %V %U %W %u %w %j":    "2026 53 01 00 7 0 003",
		"Jan 2 %% %Q %ä %-":       "Jan 2 % %Q %ä %-",
	} {
		t.Setenv(timeFormatVariable, format)
		assert.Equal(t, want, formatStamp(at, ""), format)
	}
	for days, want := range map[int]string{
		-3: "31 Dec 2026", -2: "1 Jan 07:08", -1: "Ystday 07:08", 0: "07:08:09", 1: "Tomorr 07:08", 6: "Sat 07:08", 7: "10 Jan 07:08",
	} {
		assert.Equal(t, want, formatRelative(at.AddDate(0, 0, days), at))
	}

	t.Setenv(timeFormatVariable, "%a")
	rows := recordedRows()[2:5]
	rows[0].start = recordedAt.AddDate(0, 0, 2)
	assert.Equal(t, "Wed|Fri|Unknown\n", sacctText(t, rows[:1], "-XnPo", "submit,start,end"))
	assert.Contains(t, fillRecord(jobRecord, queueFields(), rows[0], rows[0].recordValues(false), true), " StartTime=Fri ")
	assert.Equal(t, "Wed\nFri\nN/A\n", squeueText(t, rows, "-hSS", "-o%S"), "the order is that of the dates")
}

func TestJSON_HasTheLayoutOfSlurm(t *testing.T) {
	const unset = `{"infinite":false,"number":0,"set":false}`
	set := func(n string) string { return `{"infinite":false,"number":` + n + `,"set":true}` }
	rows := recordedRows()
	rows[3].spec = &musterv1.WorldSpec{Resources: &musterv1.Resources{MemoryBytes: 100 << 20}}
	rows[3].job.Gpus = 4
	var queue, account struct{ Jobs []any }
	require.NoError(t, json.Unmarshal([]byte(squeueText(t, rows, "--json")), &queue))
	require.NoError(t, json.Unmarshal([]byte(sacctText(t, rows, "--json")), &account))
	for _, c := range []struct {
		job        any
		path, want string
	}{
		{queue.Jobs[0], "time_limit", `{"infinite":true,"number":0,"set":false}`},
		{queue.Jobs[1], "exit_code", `{"status":["ERROR"],"return_code":` + set("3") + `,"signal":{"name":"","id":` + unset + `}}`},
		{queue.Jobs[2], "exit_code", `{"status":["SIGNALED"],"return_code":` + unset + `,"signal":{"name":"KILL","id":` + set("9") + `}}`},
		{queue.Jobs[3], "time_limit", set("90")},
		{queue.Jobs[3], "memory_per_node", set("100")},
		{queue.Jobs[3], "tres_per_node", `"gres/gpu:2"`},
		{queue.Jobs[3], "array_task_id", unset},
		{queue.Jobs[4], "job_state", `["PENDING"]`},
		{queue.Jobs[4], "job_resources", `{}`},
		{queue.Jobs[4], "start_time", set("0")},
		{queue.Jobs[5], "job_id", `25`},
		{queue.Jobs[5], "array_job_id", set("22")},
		{queue.Jobs[5], "array_task_id", set("0")},
		{queue.Jobs[7], "array_task_string", `"2-9%2"`},
		{account.Jobs[1], "state.current", `["FAILED"]`},
		{account.Jobs[3], "time.elapsed", `4`},
		{account.Jobs[3], "time.end", `0`},
		{account.Jobs[3], "tres.allocated", `[{"type":"cpu","name":"","id":1,"count":4},{"type":"mem","name":"","id":2,"count":200},
			{"type":"node","name":"","id":4,"count":2},{"type":"billing","name":"","id":5,"count":4},
			{"type":"gres","name":"gpu","id":1001,"count":4}]`},
		{account.Jobs[4], "steps", `[]`},
		{account.Jobs[6], "array", `{"job_id":22,"task":"","task_id":` + set("1") + `}`},
	} {
		value := c.job
		for key := range strings.SplitSeq(c.path, ".") {
			value = value.(object)[key]
		}
		got, err := json.Marshal(value)
		require.NoError(t, err)
		assert.JSONEq(t, c.want, string(got), c.path)
	}
	var empty object
	require.NoError(t, json.Unmarshal([]byte(squeueText(t, nil, "--json")), &empty))
	assert.Subset(t, empty, object{"jobs": []any{}, "errors": []any{}, "warnings": []any{}})
}
