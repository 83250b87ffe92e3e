package process

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// inShell returns the output of a script, in which the function muster calls the cluster.
func (c *Cluster) inShell(t *testing.T, dir, script string) string {
	t.Helper()
	const prelude = `muster() { "$0" --timeout 1m "$@"; }; SHOW='echo $(umask; for l in s n c l; do ulimit -S$l; done)'; `
	cmd := exec.CommandContext(t.Context(), "bash", "-ec", prelude+script, Binary(t))
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "MUSTER_SERVERS="+c.Addresses())
	return printed(t, cmd)
}

func TestSubmitter(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	const (
		submitter, submitters = "umask 077; ulimit -Ss 16384 -Sn 900 -Sc 8 -Sl 64; ", "0077 16384 900 8 64"
		agent, agents         = "umask 022; ulimit -Ss 8192 -Sn 500 -Sc 4 -Sl 32; ulimit -Hn 1000; ", "0022 8192 500 4 32"
	)
	need.Command(t, "raise the hard limits of this shell", "bash", "-ec", submitter+"ulimit -Sn 1024")
	c := New(t)
	host := startBinary(t, "bash", "a", "-ec", agent+`exec "$0" "$@"`, Binary(t),
		"host", "--servers", c.Addresses(), "--machine", "a", "--state-dir", t.TempDir(), "--slots", "2")
	t.Cleanup(func() { host.Stop() })
	c.joined(host)

	t.Run("each job of a keeper has its own umask and limits", func(t *testing.T) {
		for _, step := range []struct{ before, flags, want string }{
			{submitter, "", submitters},
			{submitter, "--export none", agents},
			{submitter, "--array 0 --export PATH", submitters},
			{submitter, "--array 0 --export NONE", agents},
			{"umask 0; ulimit -Ss 4096 -Sn 256 -Sc 0 -Sl 16; ", "", "0000 8192 500 0 32"},
			{submitter + "ulimit -Sn 1024; ", "--name capped", "0077 16384 1000 8 64"},
		} {
			require.Contains(t, c.inShell(t, t.TempDir(), step.before+"muster submit --wait "+step.flags+` -- bash -c "$SHOW"`), step.want, step)
		}
		require.Contains(t, c.must("explain", "capped"), "host a capped the submitter's limits at its hard ones (open files 1000)")
	})

	t.Run("a parked process and a command have them", func(t *testing.T) {
		needPython(t)
		c, dir := c.in(t), t.TempDir()
		const program = "import os, signal, subprocess, sys\nsubprocess.run(['bash', '-c', sys.argv[1] + ' in $MUSTER_ATTEMPT'])\nsignal.pause()"
		require.NoError(t, os.WriteFile(filepath.Join(dir, "train.py"), []byte(program), 0o600))
		c.inShell(t, dir, submitter+"muster submit --name warm --restart all --standby -- "+need.DebianPython+` train.py "$SHOW"`)
		shows := func(verb, want string) {
			c.Eventually(want, func() bool { return strings.Contains(c.must(verb, "warm"), want) })
		}
		shows("explain", "can start warm")
		require.Equal(t, submitters, c.inShell(t, dir, `muster exec warm/0 -- bash -c "$SHOW"`))
		c.must("world", "restart", "warm", "--all")
		shows("explain", "started warm")
		shows("logs", submitters+" in 2")
	})

	t.Run("paths lead through a link as for ls", func(t *testing.T) {
		require.Equal(t, "done", c.inShell(t, t.TempDir(), `
			mkdir -p shared/src shared/data data; ln -s shared/src project; cd project; touch ../data/input
			echo 'cwd: ../data' >cwd.yaml; echo 'upload: ../data' >upload.yaml; echo 'procs: 1' >../data/job.yaml
			for flags in '--cwd ../data' '--upload ../data' '-f cwd.yaml' '-f upload.yaml' '-f ../data/job.yaml'; do
				muster submit --wait $flags -- test -e input
			done
			echo done`))
	})
}
