package process

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/local"
	"muster/cmd/testing/need"
	"muster/transport/tlsconf"
	"muster/transport/tlsconf/tlsconftest"
)

// TestPython runs deploy/python/tests against a secured cluster with a host. MUSTER_PYTHON selects
// another Python than Debian's. The tests print the fault that they need, and wait for a line.
func TestPython(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	python := cmp.Or(os.Getenv("MUSTER_PYTHON"), need.DebianPython)
	need.Command(t, "install python3-grpcio and python3-protobuf", python, "-c", "import grpc, google.protobuf.message")
	source, err := filepath.Abs("../../../../deploy/python")
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, os.DirFS(source))) // so that the test cache notices changes
	secret := filepath.Join(dir, "secret")
	text, err := tlsconf.ReadPrivate(tlsconf.UserSecretPath())
	require.NoError(t, errors.Join(err, tlsconf.WritePrivate(secret, text)))
	authority := tlsconftest.NewAuthority(t)
	own := authority.Issue(t, time.Hour, "spiffe://corp/python")
	c := New(t, "--secret-file", secret, "--client-ca", authority.CertFile)
	c.access.SecretFile = secret
	c.client = c.Client()
	agent, _ := startHost(t, c, "a", "--user", ownUser, "--login", c.must("access", "add", "a", "--role", "host"))
	c.joined(agent)

	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	var log strings.Builder
	cmd := exec.CommandContext(ctx, python, "-m", "unittest", "discover", "-v", "-s", "tests")
	cmd.Dir, cmd.Stderr, cmd.SysProcAttr, cmd.WaitDelay = dir, &log, local.Attributes(), time.Second
	cmd.Env = append(os.Environ(), "PYTHONPATH="+dir, "XDG_CONFIG_HOME="+dir, "PYTHONDONTWRITEBYTECODE=",
		"PATH="+filepath.Dir(Binary(t))+":"+os.Getenv("PATH"),
		"TEST_MUSTER="+Binary(t), "TEST_SERVERS="+c.Addresses(), "TEST_CERT="+own.CertFile, "TEST_KEY="+own.KeyFile)
	answers, err1 := cmd.StdinPipe()
	faults, err2 := cmd.StdoutPipe()
	require.NoError(t, errors.Join(err1, err2, cmd.Start()))
	var leader *Server
	for lines := bufio.NewScanner(faults); lines.Scan(); fmt.Fprintln(answers) {
		switch lines.Text() {
		case "kill":
			leader = c.Leader()
			leader.Kill()
		case "pause":
			leader = c.Leader()
			leader.Signal(syscall.SIGSTOP)
		case "repair":
			if leader.Running() {
				leader.Signal(syscall.SIGCONT)
			} else {
				leader.Start()
			}
			c.WaitReady()
		default:
			t.Errorf("unknown fault %q", lines.Text())
		}
	}
	err = cmd.Wait()
	t.Log(log.String())
	require.NoError(t, err)
	require.NotContains(t, log.String(), "Ran 0 tests")
	agent.Stop()

	t.Run("ignore files", func(t *testing.T) { // Python skips their test without pathspec
		need.Command(t, "install python3-pathspec", python, "-c", "from pathspec import GitIgnoreSpec")
		require.NotContains(t, log.String(), "skipped")
	})
}
