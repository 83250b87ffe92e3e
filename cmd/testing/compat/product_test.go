package compat

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/local"
	"muster/cmd/testing/e2e/process"
	"muster/cmd/testing/need"
)

// patience limits each wait. It is long, since the guards run beside other tests.
const patience = 90 * time.Second

func TestMain(m *testing.M) { os.Exit(process.Main(m)) }

// A product is Muster as its users get it: from this tree, from a release, or with planted breaks.
type product struct {
	source string // the top of its tree
	binary string
}

func thisTree(t *testing.T) product {
	return product{source: absolute(t, "../../.."), binary: process.Binary(t)}
}

// build builds the binary of another tree.
func build(t *testing.T, source string) product {
	tool(t, source, "make", "build")
	return product{source: source, binary: filepath.Join(source, "muster")}
}

// program builds a program in testdata with the Go SDK of the product.
func (p product) program(t *testing.T, name string) string {
	path := filepath.Join(t.TempDir(), name)
	tool(t, p.source, "go", "build", "-ldflags", "-s -w", "-o", path, absolute(t, "testdata/"+name+"/main.go"))
	return path
}

// checkOut returns a directory with the tree of a release.
func checkOut(t *testing.T, release string) string {
	archive, dir := filepath.Join(t.TempDir(), "release.tar"), t.TempDir()
	out, err := exec.Command("git", "-C", "../../..", "archive", "--output", archive, release).CombinedOutput()
	require.NoError(t, err, "cannot read the release %s: %s; fetch the history with 'git fetch --unshallow'", release, out)
	tool(t, dir, "tar", "-xf", archive)
	return dir
}

// tool runs a program of developers that must succeed, and returns its standard output.
func tool(t *testing.T, dir, program string, args ...string) string {
	t.Helper()
	var errs bytes.Buffer
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Stderr = dir, &errs
	cmd.Env = append(cmd.Environ(), "CGO_ENABLED=0", "GOFLAGS="+os.Getenv("GOFLAGS")+" -buildvcs=false -trimpath")
	out, err := cmd.Output()
	require.NoError(t, err, "%v: %s%s", cmd, out, &errs)
	return string(out)
}

func absolute(t *testing.T, path string) string {
	path, err := filepath.Abs(path)
	require.NoError(t, err)
	return path
}

// A user runs the commands of a product. It has an empty home directory, which is also its working
// directory, and none of the variables of the test.
type user struct {
	t      *testing.T
	binary string
	home   string
	env    []string
}

func newUser(t *testing.T, p product) user {
	home := t.TempDir()
	state := "XDG_STATE_HOME=" + home // without it, root uses the directories of the machine
	return user{t, p.binary, home, []string{"PATH=" + os.Getenv("PATH"), "TMPDIR=" + os.TempDir(), "HOME=" + home, state, need.NoUnixLogin}}
}

// with returns the same user with more variables.
func (u user) with(variables ...string) user {
	u.env = append(u.env[:len(u.env):len(u.env)], variables...)
	return u
}

func (u user) path(name string) string { return filepath.Join(u.home, name) }

// write writes a private file, and returns its path.
func (u user) write(name, content string) string {
	require.NoError(u.t, os.MkdirAll(filepath.Dir(u.path(name)), 0o700))
	require.NoError(u.t, os.WriteFile(u.path(name), []byte(content), 0o600))
	return u.path(name)
}

// read returns the content of a file, or nothing if it does not exist.
func (u user) read(name string) string {
	content, _ := os.ReadFile(u.path(name))
	return string(content)
}

// Exit codes of muster.
const usageError, noAnswer = 2, 3

type result struct {
	code      int
	out, errs string
}

// run runs a command to its end. The words of line are its first arguments.
func (u user) run(line string, more ...string) result {
	u.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var out, errs bytes.Buffer
	cmd := u.command(ctx, line, more)
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr, cmd.WaitDelay = &out, &errs, local.Attributes(), time.Second
	if err, exit := cmd.Run(), new(exec.ExitError); !errors.As(err, &exit) {
		require.NoError(u.t, err)
	}
	return result{cmd.ProcessState.ExitCode(), out.String(), errs.String()}
}

// must runs a command that a guard needs for its set-up, and returns its output.
func (u user) must(line string, more ...string) string {
	u.t.Helper()
	r := u.run(line, more...)
	require.Zero(u.t, r.code, "muster %s %q worked in the releases: %s", line, more, r.errs)
	return r.out
}

// start starts a command that logs to NAME.log, and ends it with the test.
func (u user) start(name, line string, more ...string) *local.Process {
	p, err := local.Start(u.path(name+".log"), u.command(context.Background(), line, more))
	require.NoError(u.t, err)
	u.t.Cleanup(func() { stop(p) })
	return p
}

func (u user) command(ctx context.Context, line string, more []string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, u.binary, append(strings.Fields(line), more...)...)
	cmd.Dir, cmd.Env = u.home, u.env
	return cmd
}

// stop asks a process to end, so that an agent ends its programs, and kills it if it does not.
func stop(p *local.Process) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if !p.Ended() && p.Terminate(ctx) != nil && !p.Ended() {
		_ = p.Kill()
	}
}

// eventually polls a condition, and reports whether it came true in time.
func eventually(condition func() bool) bool {
	for deadline := time.Now().Add(patience); !condition(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}
