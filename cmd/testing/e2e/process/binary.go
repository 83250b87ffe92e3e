package process

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"
	"testing"

	"muster/cmd/internal/bench/local"
	"muster/cmd/internal/sys/cgroup"
	"muster/cmd/testing/need"
	"muster/transport/tlsconf"
)

// binaryVariable names the program if "make test" or another test has built it.
const binaryVariable = "MUSTER_TEST_BINARY"

// built builds the program once per test process. The flags are those of "make build", so that both
// share what is compiled.
var built = sync.OnceValues(func() (string, error) {
	var err error
	if binaryDir, err = os.MkdirTemp("", "muster-binary-"); err != nil {
		return "", err
	}
	if path := os.Getenv(binaryVariable); path != "" {
		_, err := os.Stat(path) // also makes a new binary invalidate cached test results
		return path, err
	}
	path := filepath.Join(binaryDir, "muster")
	return path, build(path, "muster/cmd/muster")
})

func build(path, program string, flags ...string) error {
	args := append([]string{"build", "-trimpath", "-ldflags", "-s -w", "-o", path}, flags...)
	cmd := exec.Command("go", append(args, program)...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("building the program: %w\n%s", err, out)
	}
	return nil
}

// binaryDir is for programs that tests build. Binary creates it, and Main removes it.
var binaryDir string

// Binary is the path of the muster program, built at the first call. A package whose tests use it
// has Main in its TestMain. The program has timeouts, so those tests need real time.
func Binary(t testing.TB) string {
	t.Helper()
	if _, isTest := t.(*testing.T); isTest && !need.HasRealTime() {
		t.Fatal("a slow machine can fail a test that runs muster: begin it with need.RealTime(t)")
	}
	path, err := built()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// diskTemp is the directory for temporary files before Main has moved them.
var diskTemp = os.TempDir()

// DiskDir is t.TempDir on a real disk, for tests of crashes.
func DiskDir(t testing.TB) string {
	dir, err := os.MkdirTemp(diskTemp, "muster-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// moveTemp gives the tests and their processes a new directory for temporary files.
func moveTemp() (dir string, err error) {
	if dir, err = os.MkdirTemp(need.MemoryDir(), "muster-"); err != nil {
		return "", err
	}
	return dir, errors.Join(os.Chmod(dir, os.ModeSticky|0o777), os.Setenv("TMPDIR", dir), os.Setenv("GOTMPDIR", dir))
}

// muster runs a verb of the command line.
func muster(t testing.TB, servers string, args []string) (code int, out, errs string) {
	t.Helper()
	return musterOf(t, Binary(t), servers, args)
}

// musterOf is muster with another binary than Binary's.
func musterOf(t testing.TB, binary, servers string, args []string) (code int, out, errs string) {
	t.Helper()
	var stdout, stderr bytes.Buffer
	ctx, cancel := context.WithTimeout(context.Background(), 2*patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, append([]string{"--servers", servers}, args...)...)
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = &stdout, &stderr, local.Attributes()
	err := cmd.Run()
	if exit := new(exec.ExitError); err != nil && !errors.As(err, &exit) {
		t.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()
}

// catchIgnoredSignals gives the processes of tests the default actions, also under nohup and in a
// background job. A child inherits an ignored signal, but no handler.
func catchIgnoredSignals() {
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT} {
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
}

// Main runs a package's tests, removes their temporary files, and returns the exit code.
func Main(m interface{ Run() int }) int {
	catchIgnoredSignals()
	temp, err := moveTemp()
	defer os.RemoveAll(temp)
	if need.HasRealTime() {
		defer cgroup.Sweep() // of agents that the tests have killed
	}
	if err == nil {
		state := filepath.Join(temp, "state") // so that tests do not touch the user's secret
		config, _ := os.UserConfigDir()
		goEnv := cmp.Or(os.Getenv("GOENV"), filepath.Join(config, "go", "env"))
		err = errors.Join(os.Mkdir(state, 0o700), os.Setenv("XDG_STATE_HOME", state), os.Setenv("GOENV", goEnv), os.Setenv("XDG_CONFIG_HOME", state),
			tlsconf.WritePrivate(tlsconf.UserSecretPath(), tlsconf.NewSecret().Text()))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}
