package process

import (
	"bytes"
	"context"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// shell is the directory and the variables of a person who submits jobs.
type shell struct {
	t       *testing.T
	servers string
	dir     string
	env     []string
}

func (s shell) command(args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	s.t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, Binary(s.t), append([]string{"--servers", s.servers}, args...)...)
	cmd.Dir = s.dir
	cmd.Env = append(cmd.Environ(), s.env...)
	return cmd
}

// exits runs a command, and requires its exit code.
func (s shell) exits(want int, args ...string) (out, errs string) {
	s.t.Helper()
	var stdout, stderr bytes.Buffer
	cmd := s.command(args...)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	_ = cmd.Run()
	require.Equal(s.t, want, cmd.ProcessState.ExitCode(), "%s%s", &stdout, &stderr)
	return stdout.String(), stderr.String()
}

func TestSubmit(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	agent, state := startHost(t, c, "a")
	c.joined(agent)
	const key = "hf_0123456789"
	newShell := func(t *testing.T) shell {
		return shell{t, c.Addresses(), t.TempDir(), []string{"HF_TOKEN=" + key, "ODD=a\nb\xff", "SSH_AUTH_SOCK=/of/the/laptop", "RANK=7"}}
	}

	t.Run("the directory and the environment travel", func(t *testing.T) {
		s := newShell(t)
		script := `echo "$PWD $MUSTER_SUBMIT_DIR $HF_TOKEN $ODD $RANK"; test "$SSH_AUTH_SOCK" != /of/the/laptop`
		require.NoError(t, os.WriteFile(filepath.Join(s.dir, "train.sh"), []byte(script), 0o600))
		out, errs := s.exits(0, "submit", "--wait", "--", "sh", "train.sh")
		require.Equal(t, s.dir+" "+s.dir+" "+key+" a\nb\xff 0\n", out)
		require.Regexp(t, `^muster: job train-\d+ is submitted\n$`, errs)

		name, errs := s.exits(0, "submit", "--export", "ODD,LR=0.1", "--env", "ODD=even", "--", "sh", "-c", `echo "$HF_TOKEN/$LR/$ODD"`)
		require.Regexp(t, `^sh-\d+\n$`, name)
		require.Empty(t, errs)
		name = strings.TrimSpace(name)
		c.wait(t, 0, name, "completed")
		require.Equal(t, "/0.1/even", c.must("logs", name+"/0"))
		require.Regexp(t, `Environment: +the submitter's`, c.must("world", "get", name))
		require.NotContains(t, c.must("world", "get", name, "-o", "json"), "LR=")
	})

	t.Run("wait has the output of all attempts, and the code", func(t *testing.T) {
		script := `echo "attempt $MUSTER_ATTEMPT"; touch $RANK.$MUSTER_ATTEMPT; test $RANK = 0 && exec sleep 60
			until test -e 0.$MUSTER_ATTEMPT; do sleep 0.01; done; exit 17`
		out, errs := newShell(t).exits(17, "submit", "--wait", "--procs", "2", "--restart", "all", "--max-restarts", "1", "--", "sh", "-c", script)
		require.ElementsMatch(t, []string{"[0] attempt 1", "[1] attempt 1", "[0] attempt 2", "[1] attempt 2"}, strings.Split(strings.TrimSpace(out), "\n"))
		require.Contains(t, errs, "code 17")
	})

	t.Run("Ctrl-C leaves the job running", func(t *testing.T) {
		s := newShell(t)
		cmd := s.command("submit", "--wait", "--name", "left", "--", "sh", "-c", "touch started; exec sleep 60")
		var errs bytes.Buffer
		stderr, err := cmd.StderrPipe()
		require.NoError(t, err)
		require.NoError(t, cmd.Start())
		_, err = stderr.Read(make([]byte, 1)) // it reports the new world
		require.NoError(t, err)
		c.wait(t, 0, "left", "live")
		require.NoError(t, cmd.Process.Signal(syscall.SIGINT))
		_, _ = errs.ReadFrom(stderr)
		require.Error(t, cmd.Wait())
		require.Equal(t, 130, cmd.ProcessState.ExitCode())
		require.Contains(t, errs.String(), "follow it with 'muster logs left -f', or stop it with 'muster cancel left'")
		require.Regexp(t, `Status: +Live`, c.must("world", "get", "left"))
		c.must("world", "label", "left", "stage=2")

		require.NoError(t, filepath.WalkDir(filepath.Join(string(state), "ranks"), func(path string, d fs.DirEntry, _ error) error {
			if d != nil && d.Type().IsRegular() {
				text, _ := os.ReadFile(path)
				require.NotContains(t, string(text), key, path)
			}
			return nil
		}))
		c.must("world", "stop", "left", "--wait")
	})

	t.Run("bad input", func(t *testing.T) {
		s := newShell(t)
		_, errs := s.exits(126, "submit", "--wait", "--cwd", "gone", "--", "true")
		require.Contains(t, errs, filepath.Join(s.dir, "gone")+`" does not exist on this machine; 'muster submit --upload'`)
		s.env = append(s.env, "MUSTER_SECRET_FILE=")
		for want, args := range map[string][]string{
			"after --": {"true"}, "needs --name": {"--replace", "--", "true"}, "invalid name": {"--name", "a/b", "--", "true"},
			"your credential": {"--export", "MUSTER_SECRET_FILE", "--", "true"},
		} {
			_, errs := s.exits(2, append([]string{"submit"}, args...)...)
			require.Contains(t, errs, want)
		}
		for _, name := range strings.Split("ABCDEFGHIJ", "") { // the kernel takes no more in one
			s.env = append(s.env, "HUGE_"+name+"="+strings.Repeat("x", 120_000))
		}
		_, errs = s.exits(2, "submit", "--", "true")
		require.Regexp(t, `the environment has 1\d\d\d KiB, and at most 100 KiB are allowed: the largest variables are "HUGE_A".*--export`, errs)
		require.Less(t, len(errs), 500)
	})
}

func TestSubmit_SendsNoEnvironmentToAnOpenCluster(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, "--insecure")
	s := shell{t, c.Addresses(), t.TempDir(), []string{"MUSTER_INSECURE=1"}}
	name, errs := s.exits(0, "submit", "--", "true")
	require.Contains(t, errs, "warning: your environment is not passed to the job")
	out, _ := s.exits(0, "world", "get", strings.TrimSpace(name))
	require.NotContains(t, out, "\nEnvironment:")
	_, errs = s.exits(1, "submit", "--export", "ALL", "--", "true")
	require.Contains(t, errs, "an open cluster cannot encrypt your environment")
}
