package process

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/local"
	"muster/cmd/testing/need"
)

// labUsers are the accounts of a labMachine. "daemon" is a system account, and "jobs" is the --user
// of its agents.
var labUsers = map[string]int{"ann": 43001, "bob": 43002, "eve": 43003, "jobs": 43004, "daemon": 430}

// labGroups is /etc/group of a new labMachine, without each user's own group. eve is in no group.
const labGroups = "research:x:43100:ann,bob,jobs,daemon,root\n"

// labMachine is a mount namespace with its own Unix users and its own /run, so that tests of Unix
// logins neither change nor use those of the real machine.
type labMachine struct {
	*Cluster
	t *testing.T
	// dir has a home directory for each user, and bin with muster and Slurm's commands.
	dir string
	// enter is the command line that runs a program on this machine, as root.
	enter []string
}

// newLabMachine skips the test unless it may mount and change users.
func newLabMachine(t *testing.T, c *Cluster) *labMachine {
	t.Helper()
	need.Command(t, "run it as root", "unshare", "--mount", "sh", "-c",
		`mount -t tmpfs none /run && nsenter --version && setpriv --reuid=43001 --regid=43001 --clear-groups test -x "$0"`, os.TempDir())
	dir, err := os.MkdirTemp("", "muster-lab-") // other users cannot enter t.TempDir
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	require.NoError(t, os.Chmod(dir, 0o755))
	m := &labMachine{Cluster: c, t: t, dir: dir}

	passwd := "root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n"
	for name, uid := range labUsers {
		passwd += fmt.Sprintf("%s:x:%d:%[2]d::%s:/bin/sh\n", name, uid, m.home(name))
		require.NoError(t, os.Mkdir(m.home(name), 0o700))
		require.NoError(t, os.Chown(m.home(name), uid, uid))
	}
	require.NoError(t, os.WriteFile(filepath.Join(dir, "passwd"), []byte(passwd), 0o644))
	m.setGroups(labGroups)

	const build = `cd "$0" && mkdir -m 755 bin && install -m 755 "$1" bin/muster && bin/muster links bin >/dev/null &&
		mount --bind passwd /etc/passwd && mount --bind group /etc/group && mount -t tmpfs -o mode=755 none /run && echo ready && exec cat`
	holder := exec.Command("unshare", "--mount", "sh", "-c", build, dir, Binary(t))
	holder.Stderr = os.Stderr
	input, err := holder.StdinPipe()
	require.NoError(t, err)
	output, err := holder.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, holder.Start())
	t.Cleanup(func() { _, _ = input.Close(), holder.Wait() })
	_, err = fmt.Fscan(output, new(string))
	require.NoError(t, err, "the machine was not built")
	m.enter = []string{"nsenter", "--mount", "--target", strconv.Itoa(holder.Process.Pid)}
	return m
}

func (m *labMachine) home(user string) string { return filepath.Join(m.dir, user) }

// bin is the first directory in the PATH of users and agents.
func (m *labMachine) bin() string { return filepath.Join(m.dir, "bin") }

// setGroups replaces the lines of /etc/group, except each user's own group.
func (m *labMachine) setGroups(lines string) {
	m.t.Helper()
	lines += "root:x:0:\n"
	for name, uid := range labUsers {
		lines += fmt.Sprintf("%s:x:%d:\n", name, uid)
	}
	require.NoError(m.t, os.WriteFile(filepath.Join(m.dir, "group"), []byte(lines), 0o644))
}

// agent starts `muster host --user jobs` as root, and does not wait for it. It has the cluster's
// secret, unless the flags have --login.
func (m *labMachine) agent(name string, flags ...string) *Program {
	m.t.Helper()
	env := []string{"env", "--unset=MUSTER_NO_UNIX_LOGIN", "PATH=" + m.bin() + ":" + os.Getenv("PATH")}
	p := &Program{binary: filepath.Join(m.bin(), "muster"), prefix: slices.Concat(m.enter, env)}
	p.init(m.t, name)
	stateDir := filepath.Join(m.dir, name+".state")
	p.start(slices.Concat([]string{"host", "--servers", m.Addresses(), "--machine", name, "--state-dir", stateDir, "--user", "jobs"}, flags))
	m.t.Cleanup(func() {
		if p.Running() {
			p.Stop() // a killed agent would leave its programs and their directories
		}
	})
	return p
}

// host starts an agent with eight slots, and waits until it has joined.
func (m *labMachine) host(name string, flags ...string) *Program {
	m.t.Helper()
	p := m.agent(name, append([]string{"--slots", "8", "--advertise", "127.0.0.1"}, flags...)...)
	m.joined(p)
	return p
}

// shell returns the command line that runs a script as a user, who has no setting and no
// credential. user is one of labUsers, "root", or a number that names no account.
func (m *labMachine) shell(user, script string) []string {
	groups := "--init-groups"
	if _, err := strconv.Atoi(user); err == nil {
		groups = "--clear-groups"
	}
	return slices.Concat(m.enter, []string{
		"setpriv", "--reuid", user, "--regid", user, groups,
		"env", "-i", "PATH=" + m.bin() + ":/usr/bin:/bin", "HOME=" + m.home(user), "USER=" + user,
		"XDG_STATE_HOME=" + m.home(user) + "/.local/state", // without it, root would use the real machine's secret
		"sh", "-c", `cd 2>/dev/null; ` + script,
	})
}

// as runs a script as a user, and returns its exit code and all its output.
func (m *labMachine) as(user, script string) (code int, output string) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), 2*patience)
	defer cancel()
	line := m.shell(user, script)
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.SysProcAttr = local.Attributes()
	out, err := cmd.CombinedOutput()
	require.NotNil(m.t, cmd.ProcessState, "%v", err)
	return cmd.ProcessState.ExitCode(), strings.TrimSpace(string(out))
}

// mustAs runs a script that succeeds, and returns its output.
func (m *labMachine) mustAs(user, script string) string {
	m.t.Helper()
	code, out := m.as(user, script)
	require.Zero(m.t, code, "%s: %s: %s", user, script, out)
	return out
}

// awaitLogin waits until a user can log in.
func (m *labMachine) awaitLogin(user string) {
	m.t.Helper()
	m.Eventually("the login of "+user, func() bool {
		code, out := m.as(user, "test -S /run/muster/logins.sock && muster whoami")
		m.t.Log(out)
		return code == 0
	})
}

// awaitRefusal waits until a script of a user fails with a text.
func (m *labMachine) awaitRefusal(user, script, text string) {
	m.t.Helper()
	m.Eventually(fmt.Sprintf("the refusal %q for %s", text, user), func() bool {
		code, out := m.as(user, script)
		m.t.Log(out)
		return code != 0 && strings.Contains(out, text)
	})
}

// awaitSocket waits until the socket for logins exists, or until it does not.
func (m *labMachine) awaitSocket(exists bool) {
	m.t.Helper()
	m.Eventually(fmt.Sprintf("the socket's existence being %v", exists), func() bool {
		code, _ := m.as("root", "test -S /run/muster/logins.sock")
		return (code == 0) == exists
	})
}
