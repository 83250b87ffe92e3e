package process

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

func TestPlannedDrain_NamesTheJobsThatItEnds(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, longLease...)
	agent, _ := startHost(t, c, "a", "--slots", "8")
	c.joined(agent)
	const saves = `echo 1 >$MUSTER_PROGRESS; printf x >>$MUSTER_PROGRESS.saves; exec sleep 600`
	c.create(t, "doomed", 1, "exec sleep 600", "--time", "3d")
	c.create(t, "short", 1, "exec sleep 600", "--time", "1h")
	c.create(t, "saver", 1, saves, "--restart", "all")
	c.must("submit", "--name", "sweep", "--array", "0-0", "--", "sleep", "600")
	sbatch := func(flags ...string) string {
		args := append([]string{"sbatch", "--parsable", "-o", "/dev/null", "-t", "5:00:00", "--wrap", "exec sleep 600"}, flags...)
		return c.must(args...)
	}
	running := sbatch("-J", "script")
	c.shows(`^(RUNNING\n){5}$`, "squeue", "-h", "-o", "%T")

	plan := []string{"drain", "a", "--by", "4h", "--backfill"}
	c.shows(`It will stop: doomed, sweep-0\. It will requeue without a checkpoint: script\S*\.\n$`, plan...)
	jobs := c.must("jobs")
	require.Regexp(t, `(?m)^doomed .*drain planned: it is stopped in \S+, when host a is drained`, jobs)
	require.Regexp(t, `(?m)^sweep .*drain planned: sweep-0: it is stopped`, jobs)
	require.NotRegexp(t, `(?m)^(short|saver) .*drain`, jobs)
	require.Equal(t, "DrainPlanned", c.must("squeue", "-h", "-j", running, "-o", "%r"))
	c.Eventually("the metric of the alert", func() bool {
		return strings.Contains(fmt.Sprint(c.Leader().metrics()), `muster_job_trouble{kind="drain",name="doomed"`)
	})

	other := (&peoplePool{Cluster: c}).add(t, "bob", "--role", "user")
	require.NotContains(t, other.must(t, "hosts", "-o", "json"), "doomed")

	waiting := sbatch()
	c.shows(`^\(ReqNodeNotAvail, Reserved for maintenance\)\n$`, "squeue", "-h", "-j", waiting, "-o", "%R")
	require.Contains(t, c.must("scontrol", "show", "job", waiting), " Reason=ReqNodeNotAvail,_Reserved_for_maintenance ")
	c.must("cordon", "a")
	c.shows(`^ReqNodeNotAvail\n$`, "squeue", "-h", "-j", waiting, "-o", "%r")
	require.NotContains(t, c.must("jobs"), "drain planned")

	c.must("drain", "a", "--by", "4h")
	stranger := (&peoplePool{Cluster: c}).add(t, "eve", "--role", "operator", "--team", "speech")
	require.Regexp(t, `(?m)^a +cordoned, drain in `, stranger.must(t, "hosts"))
}

func TestDrain_SaysMovedOnlyForAJobThatRunsElsewhere(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, longLease...)
	a, _ := startHost(t, c, "a", "--slots", "3")
	c.joined(a)
	c.create(t, "small", 1, "exec sleep 600", "--restart", "all")
	c.create(t, "wide", 2, "exec sleep 600", "--restart", "all")
	c.wait(t, 0, "small", "live")
	c.wait(t, 0, "wide", "live")
	b, _ := startHost(t, c, "b", "--slots", "1")
	c.joined(b)

	// On a busy machine, the command may end before small has got its host.
	require.Regexp(t, `^Host a is drained\. (Moved: small\. Requeued: wide|Requeued: small, wide)\.$`, c.must("drain", "a"))
	c.wait(t, 0, "small", "live")
}

func TestDrain_SaysRequeuingForARoleThatRestartsItsJob(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, longLease...)
	a, _ := startHost(t, c, "a", "--slots", "2")
	c.joined(a)
	for name, policy := range map[string]string{"again": ", on-failure: restart-job", "once": ""} {
		file := filepath.Join(t.TempDir(), "job.yaml")
		text := "name: " + name + "\nroles:\n  w: {command: 'exec sleep 600'" + policy + "}\n"
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
		c.must("submit", "-f", file)
	}
	c.shows(`^(RUNNING\n){2}$`, "squeue", "-h", "-o", "%T")
	require.Equal(t, "Host a is draining. Stopping: once-w-0. Requeuing: again-w-0.", c.must("drain", "a", "--no-wait", "--yes"))
}
