package process

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// put creates a file below the directory of a shell, with its parents.
func (s shell) put(name, text string) {
	s.t.Helper()
	require.NoError(s.t, os.MkdirAll(filepath.Dir(filepath.Join(s.dir, name)), 0o700))
	require.NoError(s.t, os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600))
}

func (s shell) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(s.dir, name))
	return string(text)
}

// submit submits a job, and returns its name.
func (s shell) submit(args ...string) string {
	s.t.Helper()
	out, _ := s.exits(0, append([]string{"submit"}, args...)...)
	require.Regexp(s.t, `^[\w-]+\n$`, out)
	return strings.TrimSpace(out)
}

const rolloutJob = `
name: rl
roles:
  prepare:
    command: mkdir trainer rollout && echo once >>prepared
  trainer:
    command: |
      echo $$ >trainer/$MUSTER_ATTEMPT
      echo "$MASTER_ADDR:$MASTER_PORT" >listens
      until test -e fail; do sleep 0.05; done
      exit 17
    after: {prepare: completed}
  rollout:
    command: sh rollout.sh ${trainer.address}:${trainer.port}
    replicas: 2
    restart: all
    backoff: 100ms-1s
    after: {trainer: live}
primary: [trainer]
`

func TestJobFiles(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	a, _ := startHost(t, c, "a", "--slots", "8")
	b, _ := startHost(t, c, "b", "--slots", "8")
	c.joined(a, b)
	newShell := func(t *testing.T) shell { return shell{t, c.Addresses(), t.TempDir(), []string{"LR=0.1"}} }

	t.Run("a killed replica restarts alone, and a failed trainer ends all", func(t *testing.T) {
		s := newShell(t)
		s.put("rl/job.yaml", rolloutJob)
		s.put("rl/rollout.sh", `echo "$1 $LR" >called.$MUSTER_REPLICA; echo $$ >rollout/$MUSTER_REPLICA.$MUSTER_ATTEMPT; exec sleep 600`)
		require.Equal(t, "rl", s.submit("-f", "rl/job.yaml"))
		trainerDir, rolloutDir := filepath.Join(s.dir, "rl/trainer"), filepath.Join(s.dir, "rl/rollout")
		trainer, rollouts := pids(t, c, trainerDir, 1), pids(t, c, rolloutDir, 2)
		_, errs := s.exits(1, "submit", "-f", "rl/job.yaml", "--time", "1h")
		require.Contains(t, errs, "job rl exists")

		require.NoError(t, syscall.Kill(rollouts[1], syscall.SIGKILL))
		rollouts = pids(t, c, rolloutDir, 3)
		require.NotEmpty(t, s.read("rl/rollout/1.2"))
		require.Equal(t, trainer, pids(t, c, trainerDir, 1))
		require.True(t, alive(trainer[0]) && alive(rollouts[0]))
		c.Eventually("the address of the trainer", func() bool { return s.read("rl/listens") != "" })
		require.Equal(t, strings.TrimSpace(s.read("rl/listens"))+" 0.1\n", s.read("rl/called.1"))

		s.put("rl/fail", "")
		_, errs = s.exits(1, "job", "wait", "rl")
		require.Contains(t, errs, "code 17")
		requireGone(t, c, append(trainer, rollouts...))
		require.NotContains(t, c.must("world", "list"), "rl-")
		require.Equal(t, "once\n", s.read("rl/prepared"))
		_, errs = s.exits(1, "submit", "-f", "rl/job.yaml")
		require.Contains(t, errs, "--replace")
	})

	t.Run("restart-job starts all roles of an upload again", func(t *testing.T) {
		s := newShell(t)
		s.put("code/run.sh", `echo "$MUSTER_ROLE" >>"$MUSTER_SUBMIT_DIR/runs"; test "$MUSTER_ROLE" = server && exec sleep 600
			until test "$(grep -c server "$MUSTER_SUBMIT_DIR/runs")" = "$(grep -c driver "$MUSTER_SUBMIT_DIR/runs")"; do sleep 0.05; done; exit 9`)
		s.put("job.json", `{"upload": "code", "command": "sh run.sh", "primary": "driver",
			"roles": {"server": {}, "driver": {"on-failure": "restart-job", "max-restarts": 1}}}`)
		s.exits(9, "submit", "--wait", "-f", "job.json")
		require.ElementsMatch(t, []string{"server", "driver", "server", "driver"}, strings.Fields(s.read("runs")))
	})

	t.Run("an array retries only its failed task", func(t *testing.T) {
		s := newShell(t)
		name := s.submit("--array", "1,3-5:2%2", "--", "sh", "-c", `echo $MUSTER_ARRAY_INDEX >>runs; test $MUSTER_ARRAY_INDEX != 3 || test -e mended`)
		s.exits(1, "job", "wait", name)
		require.ElementsMatch(t, []string{"1", "3", "5"}, strings.Fields(s.read("runs")))
		s.put("mended", "")
		s.exits(0, "job", "retry", name)
		s.exits(0, "job", "wait", name)
		require.ElementsMatch(t, []string{"1", "3", "5", "3"}, strings.Fields(s.read("runs")))
	})

	t.Run("after", func(t *testing.T) {
		s := newShell(t)
		first := s.submit("--", "sh", "-c", "until test -e go; do sleep 0.05; done; echo first >>order")
		second := s.submit("--after", first, "--", "sh", "-c", "echo second >>order; exit 3")
		never := s.submit("--after", second, "--", "sh", "-c", "echo never >>order")
		last := s.submit("--after-any", second, "--", "sh", "-c", "echo last >>order")
		s.put("go", "")
		s.exits(0, "job", "wait", last)
		_, errs := s.exits(1, "job", "wait", never)
		require.Contains(t, errs, second)
		require.Equal(t, "first\nsecond\nlast\n", s.read("order"))

		s.exits(0, "job", "delete", last)
		_, errs = s.exits(1, "submit", "--after", last, "--", "true")
		require.Contains(t, errs, last)
		_, errs = s.exits(1, "submit", "--name", first, "--array", "0", "--", "true")
		require.Contains(t, errs, "needs the name "+first)
	})

	t.Run("roles that do not fit together hold no host", func(t *testing.T) {
		s := newShell(t)
		s.put("large.yaml", "name: large\ncommand: touch started\nprocs: 10\nroles: {a: , b: }")
		_, errs := s.exits(0, "submit", "-f", "large.yaml")
		require.Contains(t, errs, "they could never fit together")
		require.Contains(t, c.must("explain", "large"), "together")
		s.exits(0, "job", "stop", "large", "--wait")
		require.NoFileExists(t, filepath.Join(s.dir, "started"))
	})

	t.Run("logs have the tasks that are forgotten", func(t *testing.T) {
		s := newShell(t)
		s.exits(0, "cluster", "set", "ended-worlds=2")
		name := s.submit("--array", "0-4", "--", "echo", "done")
		s.exits(0, "job", "wait", name)
		out, errs := s.exits(0, "logs", name)
		require.Equal(t, 5, strings.Count(out, "done"))
		require.Empty(t, errs)
	})
}

func TestJobFiles_DaskCompletesWithItsDriver(t *testing.T) {
	t.Parallel()
	python := filepath.Join(need.Conda(t, "dask"), "bin", "python")
	file, err := filepath.Abs("../../../../deploy/examples/dask/job.yaml")
	require.NoError(t, err)
	c := New(t)
	a, _ := startHost(t, c, "a", "--advertise", "127.0.0.1")
	b, _ := startHost(t, c, "b", "--advertise", "127.0.0.1")
	c.joined(a, b)
	s := shell{t, c.Addresses(), t.TempDir(), []string{"PYTHON=" + python, "DASK_TEMPORARY_DIRECTORY=" + t.TempDir()}}
	name := s.submit("-f", file)
	c.succeeds("job", "wait", name, "--timeout", "5m")
	require.Contains(t, c.must("logs", name+"-driver-0/0"), "the sum is 332833500, from 2 workers")
	require.NotContains(t, c.must("world", "list"), name)
}
