package process

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/local"
	"muster/cmd/testing/need"
)

// unixUsers exist only for the agents of a peoplePool. All have the same primary group.
var unixUsers = map[string]int{"ann": 42001, "bob": 42002, "cat": 42003, "olga": 42004, "backup": 420}

const (
	staffGroup = 42000
	// labGroup has only ann.
	labGroup = 42100
)

// peoplePool is a cluster whose agents are root. Each has a mount namespace with Unix users of its
// own, so the machine gets none.
type peoplePool struct {
	*Cluster
	// public is a directory in which all users may create files, and homes has one for each.
	public, homes string
	// agentEnv has further variables for the agents.
	agentEnv []string
}

// newPeoplePool starts three servers. It skips the test unless it may mount and change users.
func newPeoplePool(t *testing.T) *peoplePool {
	t.Helper()
	need.Command(t, "run it as root", "unshare", "--mount", "sh", "-c",
		`mount --bind /etc/passwd /etc/passwd && setpriv --reuid=42001 --regid=42000 --clear-groups test -x "$0"`, os.TempDir())
	dir, err := os.MkdirTemp("", "muster-people-") // other users cannot enter t.TempDir
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	c := New(t, "--lease", "10s") // a killed agent returns within it, also on a busy machine
	p := &peoplePool{Cluster: c, public: filepath.Join(dir, "public"), homes: dir}
	require.NoError(t, os.Chmod(dir, 0o755))
	require.NoError(t, os.Mkdir(p.public, 0o700))
	require.NoError(t, os.Chmod(p.public, os.ModeSticky|0o777))
	for name, uid := range unixUsers {
		require.NoError(t, os.Mkdir(p.home(name), 0o700))
		require.NoError(t, os.Chown(p.home(name), uid, staffGroup))
	}
	return p
}

// home returns the directory of a Unix user, which only that user can enter.
func (p *peoplePool) home(user string) string { return filepath.Join(p.homes, user) }

// peopleHost is an agent of a peoplePool.
type peopleHost struct {
	*Program
	stateDir string
}

// host starts an agent with eight slots that has some of unixUsers, and waits until it has joined.
// Any user can reach its state directory, so only the agent's own modes protect that.
func (p *peoplePool) host(t *testing.T, machine string, users []string, flags ...string) *peopleHost {
	t.Helper()
	passwd := "root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n"
	for _, name := range users {
		passwd += fmt.Sprintf("%s:x:%d:%d::%s:/bin/sh\n", name, unixUsers[name], staffGroup, p.home(name))
	}
	etc := t.TempDir()
	group := fmt.Sprintf("root:x:0:\nstaff:x:%d:\nlab:x:%d:ann\n", staffGroup, labGroup)
	require.NoError(t, os.WriteFile(filepath.Join(etc, "passwd"), []byte(passwd), 0o644))
	require.NoError(t, os.WriteFile(filepath.Join(etc, "group"), []byte(group), 0o644))

	const enter = `mount --bind "$0/passwd" /etc/passwd && mount --bind "$0/group" /etc/group &&
		{ test ! -d /run/muster || mount -t tmpfs none /run/muster; } && cd / && exec "$@"`
	h := &peopleHost{&Program{prefix: []string{"unshare", "--mount", "sh", "-c", enter, etc}}, filepath.Join(p.homes, machine+".state")}
	require.NoError(t, os.Mkdir(h.stateDir, 0o755))
	h.prefix = slices.Concat(h.prefix, []string{"env"}, p.agentEnv)
	h.init(t, machine)
	h.start(slices.Concat([]string{"host", "--servers", p.Addresses(), "--machine", machine, "--state-dir", h.stateDir, "--slots", "8"}, flags))
	t.Cleanup(func() {
		if h.Running() {
			h.Stop() // a killed agent would leave its programs and their directories
		}
	})
	p.joined(h.Program)
	return h
}

// person is an identity of a peoplePool. One without variables is the administrator.
type person struct {
	pool *peoplePool
	// env are the variables that its commands get in addition, and dir is where they run.
	env []string
	dir string
}

// add creates an identity of the team vision. flags are those of `access add`.
func (p *peoplePool) add(t *testing.T, name string, flags ...string) person {
	t.Helper()
	return person{pool: p}.invite(t, name, flags...)
}

// invite is peoplePool.add by any person.
func (by person) invite(t *testing.T, name string, flags ...string) person {
	t.Helper()
	token := by.must(t, append([]string{"access", "add", name, "--team", "vision", "--lasting"}, flags...)...)
	return person{pool: by.pool, env: []string{"MUSTER_TOKEN=" + strings.TrimSpace(token)}, dir: by.pool.public}
}

// muster runs a command with the person's token.
func (by person) muster(t *testing.T, args ...string) (code int, out, errs string) {
	t.Helper()
	var stdout, stderr strings.Builder
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, Binary(t), append([]string{"--servers", by.pool.Addresses()}, args...)...)
	cmd.Env, cmd.Dir = append(os.Environ(), by.env...), by.dir
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = &stdout, &stderr, local.Attributes()
	err := cmd.Run()
	require.NotNil(t, cmd.ProcessState, "%v", err)
	return cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()
}

// must runs a command that succeeds, and returns its output.
func (by person) must(t *testing.T, args ...string) string {
	t.Helper()
	code, out, errs := by.muster(t, args...)
	require.Zero(t, code, "muster %s: %s%s", strings.Join(args, " "), out, errs)
	return out
}

// refused runs a command that fails with a text.
func (by person) refused(t *testing.T, text string, args ...string) {
	t.Helper()
	code, out, errs := by.muster(t, args...)
	require.NotZero(t, code, "muster %s: %s", strings.Join(args, " "), out)
	require.Contains(t, out+errs, text)
}

// create creates a world with one rank that runs a script, with the variable PUBLIC.
func (by person) create(t *testing.T, world, script string, flags ...string) {
	t.Helper()
	create := []string{"world", "create", world, "--procs", "1", "--env", "PUBLIC=" + by.pool.public}
	by.must(t, slices.Concat(create, flags, []string{"--", "sh", "-c", script})...)
}

// output runs a script to its end, and returns what it has printed.
func (by person) output(t *testing.T, world, script string, flags ...string) string {
	t.Helper()
	by.create(t, world, script, flags...)
	by.pool.wait(t, 0, world, "completed")
	return by.must(t, "logs", world+"/0")
}
