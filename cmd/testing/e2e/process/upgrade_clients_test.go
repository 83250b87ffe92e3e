package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/local"
	"muster/cmd/testing/need"
	"muster/transport/tlsconf"
)

// TestUpgrade_OldClients: the agent, the command line and both SDKs of the release work with
// servers of this binary, before and after the rules move.
func TestUpgrade_OldClients(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for _, rules := range []string{"old rules", "new rules"} {
		t.Run(rules, func(t *testing.T) {
			t.Parallel()
			old, c := oldRelease(t), releasedCluster(t)
			before := c.rulesInForce()
			c.roll(Binary(t))
			if rules == "new rules" {
				c.beginNewRules()
			}
			tree := filepath.Dir(old)
			useClients(t, c, old, filepath.Join(tree, "member"), tree)
			c.RequireConverged()
			if rules == "old rules" {
				require.Equal(t, before, c.rulesInForce(), "an election has moved the rules too early")
			}
		})
	}
}

// TestUpgrade_OldServers: the agent, the command line and both SDKs of this tree work with servers
// of the release. So none of them may send unasked what needs newer rules.
func TestUpgrade_OldServers(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c, member := releasedCluster(t), filepath.Join(t.TempDir(), "member")
	require.NoError(t, build(member, "muster/deploy/member"))
	useClients(t, c, Binary(t), member, "../../../..")
	c.RequireConverged()
}

// useClients uses the agent and the command line of a binary, a build of deploy/member, and the
// Python package of a source tree.
func useClients(t *testing.T, c *Cluster, binary, member, tree string) {
	agent := startInstalledAgent(t, c, binary, "a", teamHost...)
	t.Run("Python", func(t *testing.T) { usePython(t, c.in(t), binary, tree) })
	t.Run("Go", func(t *testing.T) { useGo(t, c.in(t), member) })
	t.Run("command line", func(t *testing.T) { useCommandLine(t, c.in(t), binary) })
	t.Run("team", func(t *testing.T) { startTeamWork(t, c.in(t), binary)() })
	require.Zero(t, agent.Stop())
}

// in returns the cluster for a subtest.
func (c *Cluster) in(t *testing.T) *Cluster {
	sub := *c
	sub.t = t
	return &sub
}

// useCommandLine uses the verbs of a binary as an operator who has logged in. The cluster has one
// host, "a".
func useCommandLine(t *testing.T, c *Cluster, binary string) {
	dir := t.TempDir()
	command := func(line string, program ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), binary, append(strings.Fields("--timeout 30s --servers "+c.Addresses()+" "+line), program...)...)
		cmd.Dir, cmd.Env, cmd.SysProcAttr = dir, append(os.Environ(), "XDG_CONFIG_HOME="+dir, "KEY=hush"), local.Attributes()
		return cmd
	}
	prints := func(line, want string, program ...string) {
		t.Helper()
		require.Regexp(t, "(?s)"+want, printed(t, command(line, program...)), line)
	}
	fails := func(line string, code int, want string) {
		t.Helper()
		cmd := command(line)
		out, _ := cmd.CombinedOutput()
		require.Equal(t, code, cmd.ProcessState.ExitCode(), "%s: %s", line, out)
		require.Regexp(t, want, string(out), line)
	}
	shows := func(line, want string) {
		t.Helper()
		c.Eventually(fmt.Sprintf("%q in the output of %s", want, line), func() bool { return strings.Contains(printed(t, command(line)), want) })
	}

	prints("login "+printed(t, command("access add olga --role operator")), "You are olga")
	prints("access list", `olga +operator`)
	prints("status", `n1 .*n2 .*n3 `)
	prints("cluster members", `n1 .*n2 .*n3 `)
	prints("hosts -o json", `"name": "a"`)

	const script = `trap 'echo signal' USR1; echo rank $RANK attempt $MUSTER_ATTEMPT key $KEY; while :; do sleep 0.1; done`
	prints("world create train --procs 2 --restart all --label team=vision --secret-env KEY -- sh -c", "train", script)
	prints("world wait train --for live", "Live")
	shows("logs train/1", "rank 1 attempt 1 key ***")
	prints("world signal train/1 USR1", "1")
	shows("logs train/1", "signal")
	prints("world get train -o json", `"key": "team".*"STATUS_LIVE"`)
	prints("ps train", `0 +Alive.*1 +Alive`)
	prints("world restart train --all", "train")
	shows("logs train/0", "rank 0 attempt 2")
	prints("world stop train --wait --grace 5s --reason enough", "train")
	prints("world history train", "enough")
	prints("world delete train", "train")

	prints("cordon a --reason repair", "a")
	prints("world create broken --procs 1 -- sh -c", "broken", "echo bad data; exit 17")
	prints("explain broken", "Pending")
	prints("world label broken stage=two", "broken")
	prints("world get broken", "stage=two")
	prints("uncordon a", "a")
	fails("world wait broken --for completed", 1, "exited with code 17")
	prints("explain broken", "bad data")
	prints("view --ended", "broken +Failed")
	fails("world get none", 1, "none")

	prints("submit --wait -- printenv KEY", "^hush$")
	prints("submit --name tasks --array 0-1 -- sh -c", "tasks", "test -e mended")
	fails("job wait tasks", 1, "2 of 2 tasks failed")
	touch(t, dir, "mended")
	prints("job retry tasks", "2 tasks")
	prints("job wait tasks", "Completed")
	prints("job list --ended --mine", "tasks")
	prints("job delete tasks", "tasks")
	prints("team set audio --gpus 1", "audio")
	prints("queue -o json", "worlds")
	prints("usage", "olga")

	prints("logout", "Logged out") // from now on it uses the secret
	prints("access revoke olga", "olga")
	prints("cluster set retention=48h", "retention")
	prints("cluster settings", `retention +48h`)
	prints("state save saved", "saved")
	require.Contains(t, c.succeeds("state", "inspect", filepath.Join(dir, "saved")), "broken")
}

// useGo lets two programs join, exchange a message and be stopped.
func useGo(t *testing.T, c *Cluster, binary string) {
	c.succeeds("world", "create", "chat", "--procs", "2")
	receiver := startGoMember(t, c, binary, "chat", "0")
	sender := startGoMember(t, c, binary, "chat", "1", "-post", "chat/0=hello")
	c.wait(t, 0, "chat", "live")
	c.Eventually("the message", func() bool { return strings.Contains(receiver.Log(), ": hello") })
	c.succeeds("world", "stop", "chat", "--wait", "--reason", "enough", "--timeout", "30s")
	for _, member := range []*Program{receiver, sender} {
		require.Zero(t, member.Ended())
		require.Contains(t, member.Log(), "enough")
	}
}

// releasedPythonTests are tests of the Python package that cause no election.
var releasedPythonTests = []string{
	"test_operators.Operators.test_life_of_a_world", "test_operators.Operators.test_learns_the_servers",
	"test_members.Members.test_stop_waits_for_the_program", "test_members.Members.test_exception_is_the_cause",
	"test_members.Members.test_take_over", "test_members.Members.test_revoked",
	"test_members.Hosted.test_exit_code_counts", // test_progress_and_drain expects a drain that does not wait
	"test_submit.Submit.test_directory_and_environment", "test_upload.Arrival.test_frozen_and_sent_once",
	"test_jobs.Jobs.test_roles_find_each_other", "test_jobs.Jobs.test_array_and_retry", "test_jobs.Jobs.test_scale_and_stop",
}

// usePython runs tests of the release with the package of a source tree, and with a command line.
func usePython(t *testing.T, c *Cluster, binary, tree string) {
	python, dir := grpcPython(t), t.TempDir()
	secret, err := tlsconf.ReadPrivate(tlsconf.UserSecretPath())
	require.NoError(t, errors.Join(err, tlsconf.WritePrivate(filepath.Join(dir, "secret"), secret)))
	for part, source := range map[string]string{"muster": tree, "tests": filepath.Dir(oldRelease(t))} {
		require.NoError(t, os.CopyFS(filepath.Join(dir, part), os.DirFS(filepath.Join(source, "deploy", "python", part))))
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, python, append([]string{"-m", "unittest"}, releasedPythonTests...)...)
	cmd.Dir, cmd.SysProcAttr, cmd.WaitDelay = dir, local.Attributes(), time.Second
	cmd.Env = append(os.Environ(), "PYTHONPATH="+dir+":"+filepath.Join(dir, "tests"), "XDG_CONFIG_HOME="+dir,
		"TEST_MUSTER="+binary, "TEST_SERVERS="+c.Addresses())
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Contains(t, string(out), fmt.Sprintf("Ran %d tests", len(releasedPythonTests)))
}
