package process

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
)

// TestForecast_CommandsTellWhenJobsStart has a host with two slots, of which one is free.
func TestForecast_CommandsTellWhenJobsStart(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, longLease...)
	agent, _ := startHost(t, c, "a")
	c.joined(agent)
	const about = `about (\d{4}-\d\d-\d\d )?\d\d:\d\d`
	submit := func(flags string) (out, notes string) {
		code, out, notes := c.Muster(slices.Concat([]string{"submit"}, strings.Fields(flags), []string{"--", "sleep", "600"})...)
		require.Zero(t, code, notes)
		return out, notes
	}
	notesMatch := func(pattern string, args ...string) { // a busy machine may not finish a run in time
		c.Eventually(pattern, func() bool {
			code, _, notes := c.Muster(args...)
			return code == 0 && regexp.MustCompile(pattern).MatchString(notes)
		})
	}
	notesMatch(`muster: the job would start now\n`, "submit", "--dry-run", "--", "true")

	_, notes := submit("--name first --time 1h")
	require.NotContains(t, notes, "starts")
	out, _ := submit("--name next --procs 2 --time 2h")
	require.Equal(t, "next\n", out)
	c.shows(`starts: `+about+` if all jobs use their whole time limit`, "explain", "next")
	c.shows(`next .*starts (`+about+`, )?by `, "jobs")

	submit("--name last --procs 2 --time 1h --after-any next")
	c.shows(`starts: `+about, "explain", "last")
	var list musterv1.ListJobsResponse
	require.NoError(t, protojson.Unmarshal([]byte(c.must("jobs", "last", "-o", "json")), &list))
	require.WithinDuration(t, time.Now().Add(3*time.Hour), time.UnixMilli(list.Jobs[0].Forecast.GetLateUnixMs()), 15*time.Minute)

	notesMatch(`muster: the job would start `+about+`.*\nmuster: with --time \d+m, it would start now\n`,
		"submit", "--dry-run", "--time", "5h", "--", "true")
	file := filepath.Join(t.TempDir(), "job.yaml")
	require.NoError(t, os.WriteFile(file, []byte(`roles: {a: {time: 5h, command: ["true"]}, b: {time: 5h, command: ["true"]}}`), 0o600))
	notesMatch(`muster: the job would start `+about, "submit", "--dry-run", "-f", file)
	notesMatch(`muster: the job cannot run on the present hosts: .*GPU`, "submit", "--dry-run", "--gpus", "8", "--", "true")
	notesMatch(`warning: a submission would be refused: .*nowhere`, "submit", "--dry-run", "--after", "nowhere", "--", "true")
	notesMatch(`exists already`, "submit", "--dry-run", "--name", "first", "--time", "1h", "--", "sleep", "600")
	require.Len(t, strings.Split(strings.TrimSpace(c.must("jobs", "-o", "csv")), "\n"), 4, "a dry run creates no job")

	notesMatch(`muster: job sweep-\d+ starts `+about, "submit", "--name", "sweep-%j", "--array", "0-1", "--procs", "2", "--time", "1m", "--", "true")

	c.must("cancel", "first")
	c.shows(`Live`, "explain", "next")
	c.shows(`"scored": *1\b`, "queue", "-o", "json")
	require.EqualValues(t, 1, c.Leader().metric("muster_forecast_scored_total"))
	require.Positive(t, c.Leader().metric("muster_forecast_runs_total"))
}

// A dry run creates no job, so `muster explain` would not find it.
func TestForecast_ADryRunDoesNotReferToExplain(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	u := newBatchPool(t, 1, longLease...).user(t)
	u.sh("muster cordon " + batchHostPrefix + "1")
	u.awaitOutput(`no host in service meets its requirements\n`, "muster submit --dry-run --on rack=3 -- true 2>&1")
}

// TestForecast_SlurmsCommandsTellTheLateStart has a host that each job fills for its time limit.
func TestForecast_SlurmsCommandsTellTheLateStart(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	u := newBatchPool(t, 1, longLease...).user(t)
	u.env = append(u.env, "TZ=UTC")
	const stamp = `\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d`
	submit := func(options string) string { return u.sbatch("--exclusive "+options, "#!/bin/sh\nexec sleep 600") }
	requireStart := func(wait time.Duration, script string) {
		t.Helper()
		var text string
		u.Eventually("a start from "+script, func() bool {
			_, out, errs := u.try(script)
			text = regexp.MustCompile(stamp).FindString(out + errs)
			return text != ""
		})
		start, err := time.Parse("2006-01-02T15:04:05", text)
		require.NoError(t, err)
		require.WithinDuration(t, time.Now().Add(wait), start, 15*time.Minute, script)
	}

	u.awaitOutput("RUNNING", "squeue -ho %T -j "+submit("-t 1:00:00"))
	reserved, behind := submit("-t 2:00:00"), submit("-t 4:00:00")
	requireStart(time.Hour, "squeue -h --start -j "+reserved)
	requireStart(3*time.Hour, "squeue -h --start -j "+behind)
	requireStart(7*time.Hour, "sbatch --test-only --exclusive -t 8:00:00 --wrap true")

	held := submit("--hold")
	require.Equal(t, "N/A", u.sh("squeue -h --start -o %S -j "+held))
	u.awaitOutput(`start time is unknown\n.*cannot be forecast: it waits for`, "sbatch --test-only -d afterok:"+held+" --wrap true 2>&1")
}

// A reservation allows for the grace period of the running job, but a late start does not.
func TestForecast_SqueueKeepsTheOrderOfStarts(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	u := newBatchPool(t, 1, longLease...).user(t)
	const submit = "muster submit --gpus 4 --no-torchrun --time 10m "
	u.sh(submit + "--name first --grace 30m -- sleep 600 && muster world wait first --for live")
	u.sh(submit + "--name reserved -- true && " + submit + "--name behind -- true")
	u.awaitOutput(`^\d\S+ reserved\n\d\S+ behind\n$`, "squeue -h --start -o '%S %j'")
}

// Otherwise the owner would only learn at the begin time that the job cannot start.
func TestForecast_ADeferredJobLearnsThatItCannotRun(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	u := newBatchPool(t, 1, longLease...).user(t)
	const cannotRun = `cannot run on the present hosts: no host has 5 GPUs`
	for i, flags := range []string{"--hold", "--begin 1h", "--hold --array 0-1", "--begin 1h --array 0-1"} {
		name := fmt.Sprint("large", i)
		options := " --name " + name + " --gpus 5 --no-torchrun " + flags + " -- true 2>&1"
		u.awaitOutput(cannotRun, "muster submit --dry-run"+options)
		require.Regexp(t, cannotRun, u.sh("muster submit"+options))
		u.awaitOutput(`no host has 5 GPUs`, "muster explain "+name)
		u.awaitOutput(`no host has 5 GPUs`, "muster jobs "+name)
	}
	u.awaitOutput("^BeginTime\nJobHeldUser\n$", "squeue -h -o %r | sort -u")
	require.NotContains(t, u.sh("muster submit --name small --hold -- true 2>&1 && muster explain small"), "cannot")
}
