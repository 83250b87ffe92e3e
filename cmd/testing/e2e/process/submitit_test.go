package process

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/local"
	"muster/cmd/testing/need"
)

// TestSubmitit installs the Python package, and runs testdata/test_submitit.py on two hosts.
func TestSubmitit(t *testing.T) {
	python := filepath.Join(need.Conda(t, "submitit"), "bin", "python")
	t.Parallel()
	c := New(t, "--lease", "10s", "--min-run", "1s")
	a, _ := startHost(t, c, "a", "--devices", "4,5", "--check", "true")
	b, _ := startHost(t, c, "b", "--devices", "6,7", "--check", "true")
	c.joined(a, b)
	defer a.Stop()
	defer b.Stop()
	dir, source, site := t.TempDir(), t.TempDir(), t.TempDir()
	require.NoError(t, os.CopyFS(source, os.DirFS("../../../../deploy/python")))
	path := "PATH=" + filepath.Dir(Binary(t)) + ":" + os.Getenv("PATH")
	env := append(os.Environ(), path, "PYTHONPATH="+site, "XDG_CONFIG_HOME="+dir, "TEST_SERVER_PIDS=")
	for _, server := range c.Servers {
		env[len(env)-1] += " " + strconv.Itoa(server.run.PID())
	}
	ctx, cancel := context.WithTimeout(t.Context(), 9*time.Minute)
	defer cancel()
	run := func(program string, args ...string) {
		cmd := exec.CommandContext(ctx, program, args...)
		cmd.Dir, cmd.Env, cmd.SysProcAttr, cmd.WaitDelay = dir, env, local.Attributes(), time.Second
		out, err := cmd.CombinedOutput()
		t.Logf("%s", out)
		require.NoError(t, err)
	}
	script, err := filepath.Abs("testdata/test_submitit.py")
	require.NoError(t, err)
	run(python, "-m", "pip", "install", "--quiet", "--no-index", "--no-deps", "--no-build-isolation", "--target", site, source)
	run(Binary(t), "--servers", c.Addresses(), "login", c.must("access", "add", "ann", "--role", "operator"))
	run(python, script, "-v")
}
