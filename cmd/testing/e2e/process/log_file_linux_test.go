package process

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

func TestLogFiles(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	host, _ := startHost(t, c, "a")
	t.Cleanup(func() { host.Stop() })
	c.joined(host)

	t.Run("of scripts, tasks, uploads and attempts", func(t *testing.T) {
		out := c.inShell(t, t.TempDir(), `export KEY=opensesame; mkdir code
			echo 'echo $KEY $1 $MUSTER_ARRAY_INDEX; [ $RANK.$MUSTER_ATTEMPT != 1.1 ]' >code/job.sh
			submit() { muster submit --wait --secret-env KEY "$@" >/dev/null 2>&1; }
			submit --name 'a%j-b' --log-file 'logs/%x.%j' code/job.sh --lr
			submit --name 's%j' --array 4,5 --upload code --log-file "$PWD/logs/%x.%a" job.sh
			submit --procs 2 --restart rank --backoff 1ms --log-file logs/shared code/job.sh
			cd logs; grep '' *`)
		require.Contains(t, out, "a1-b.1:*** --lr\ns2.4:*** 4\ns2.5:*** 5\n")
		require.Contains(t, out, "shared:[0] ***")
		require.Regexp(t, `(?s)\[1\] \*\*\*.*\[1\] \[muster: attempt 2 of job-\d+ begins.*\[1\] \*\*\*`, out)
		c.in(t).shows(`Log file: +logs/%x.%j`, "world", "get", "a1-b")
	})

	t.Run("end with the reason for a stop", func(t *testing.T) {
		c, dir := c.in(t), t.TempDir()
		for name, file := range map[string]string{"together": "/shared", "apart": "/own.%r"} {
			c.must("submit", "--name", name, "--procs", "2", "--log-file", dir+file, "--", "sh", "-c", "echo runs $RANK; exec sleep 600")
			c.logsShow("runs 0", name)
			c.logsShow("runs 1", name)
			c.must("cancel", name, "--reason", "the disk is replaced", "--wait")
			require.NotContains(t, c.must("logs", name), "replaced")
		}
		for _, file := range []string{"/shared", "/own.0", "/own.1"} {
			text, _ := os.ReadFile(dir + file)
			require.Regexp(t, `^(.*runs \d\n)+\[muster: stopped at \S+: .*the disk is replaced\]\n$`, string(text))
		}
	})

	t.Run("explain names a bad path during and after the run", func(t *testing.T) {
		c, dir := c.in(t), t.TempDir()
		c.must("submit", "--name", "short", "--wait", "--log-file", dir, "--", "true")
		require.Contains(t, c.must("explain", "short"), "rank 0 on a could not write its log file "+dir+": it is no regular file")
		c.must("submit", "--name", "tasks", "--array", "0-1", "--wait", "--log-file", os.DevNull+"/%a", "--", "true")
		c.shows(`note: tasks-\d: rank 0 on a could not write its log file`, "explain", "tasks")
		c.must("submit", "--name", "long", "--log-file", need.DeadMount(t)+"/out", "--", "sh", "-c", "echo kept; exec sleep 600")
		c.Eventually("the note", func() bool {
			return strings.Contains(c.must("explain", "long"), "/out: its file system does not respond")
		})
		c.logsShow("kept", "long")
		c.must("world", "stop", "long", "--wait")
	})

	t.Run("of a parked process", func(t *testing.T) {
		needPython(t)
		c, dir := c.in(t), t.TempDir()
		c.inShell(t, dir, `echo 'import signal; print("runs", flush=True); signal.pause()' >train.py
			muster submit --name warm --restart all --standby --log-file out -- `+need.DebianPython+` train.py`)
		c.Eventually("the standby", func() bool { return strings.Contains(c.must("explain", "warm"), "can start warm") })
		c.must("world", "restart", "warm", "--all")
		c.Eventually("a warm attempt", func() bool {
			text, _ := os.ReadFile(dir + "/out")
			return strings.HasSuffix(string(text), "]\nruns\n") && strings.Contains(c.must("explain", "warm"), "started warm")
		})
	})
}
