package process

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/transport/tlsconf"
)

// An installedMachine has what an installer leaves in /etc, /run and /var/lib. Its stand-in for
// systemctl starts nothing, and reports a failed start while host.env has the word "missing".
type installedMachine struct {
	t   *testing.T
	dir string
}

func newInstalledMachine(t *testing.T) installedMachine {
	need.Command(t, "run it as root", "unshare", "--mount", "setpriv", "--reuid=nobody", "true")
	m := installedMachine{t, t.TempDir()}
	prepare := exec.Command("sh", "-ec", `umask 022; mkdir -p etc/muster run/bin run/systemd/system lib/muster
		printf 'root:x:0:0::/:\nmuster:x:999:999::/:\n' >etc/passwd; : >etc/group; chown 999 lib/muster
		echo '#!/bin/sh
			[ "$1" != is-active ] && ! grep -qs missing /etc/muster/host.env' >run/bin/systemctl
		cp "$0" run/bin/muster; chmod 755 run/bin/*`, Binary(t))
	prepare.Dir = m.dir
	out, err := prepare.CombinedOutput()
	require.NoError(t, err, "%s", out)
	return m
}

func (m installedMachine) write(name, text string) {
	path := filepath.Join(m.dir, "etc/muster", name)
	require.NoError(m.t, os.WriteFile(path, []byte(text), 0o644))
	require.NoError(m.t, os.Chmod(path, 0o644)) // whatever the umask is
}

func (m installedMachine) read(name string) string {
	text, err := os.ReadFile(filepath.Join(m.dir, "etc/muster", name))
	require.NoError(m.t, err)
	return string(text)
}

func (m installedMachine) try(script string) (string, error) {
	const enter = `mount -n --bind etc /etc; mount -n --bind lib /var/lib; mount -n --bind run /run; cd /
		muster() { command muster --timeout 2m "$@"; }; `
	cmd := exec.CommandContext(m.t.Context(), "unshare", "--mount", "sh", "-ec", enter+script)
	cmd.Dir, cmd.Env = m.dir, []string{"PATH=/run/bin:" + os.Getenv("PATH")}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (m installedMachine) run(script string) string {
	m.t.Helper()
	out, err := m.try(script)
	require.NoError(m.t, err, "%s: %s", script, out)
	return out
}

func (m installedMachine) refuses(reason, script string) {
	m.t.Helper()
	out, err := m.try(script)
	require.Error(m.t, err, "%s: %s", script, out)
	require.Contains(m.t, out, reason)
}

// invite places an invitation, and returns the command that its instructions name.
func (m installedMachine) invite() (command string) {
	code, invitation, instructions := OneServer(m.t).Muster("access", "add", "pool", "--role", "host")
	require.Zero(m.t, code, instructions)
	m.write("host.invitation", invitation)
	_, command, _ = strings.Cut(strings.TrimSpace(instructions), ": ")
	return strings.Replace(command, "FILE", "/etc/muster/host.invitation", 1)
}

func TestSetupHost_KeepsWhatTheAdministratorWrote(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	m := newInstalledMachine(t)
	m.write("host.env", "")
	require.Contains(t, m.run(m.invite()), "Logged in as pool")
	const before, after = "# Ask Ann first.\r\nHOST_FLAGS=--slots 1\n  ", "\n; for jobs\nOTHER='a\nHOST_FLAGS=b'\n"
	for _, assignment := range []string{
		`HOST_FLAGS = --label a=b  --no-exec`,
		"HOST_FLAGS=--label a=b \\\n    --no-exec",
		"HOST_FLAGS=\"--label 'a=b'\n    --no-exec\"",
		"HOST_FLAGS='\r\n\t--label a=b\r\n\t--no-exec\r\n'",
	} {
		m.write("host.env", before+assignment+after)
		require.Contains(t, m.run("muster setup host -- --label a=b --no-exec"), "Kept /etc/muster/host.env.")
		m.refuses(`add --force to set HOST_FLAGS to "--slots 2" (it was "--label a=b --no-exec")`, "muster setup host -- --slots 2")
		require.Equal(t, before+assignment+after, m.read("host.env"))
		m.run("muster setup host --force -- --slots 2")
		require.Equal(t, before+`HOST_FLAGS="--slots 2"`+after, m.read("host.env"))
	}

	for _, ignored := range []string{"export HOST_FLAGS=--no-exec\n", "\uFEFFHOST_FLAGS=--no-exec\n"} {
		m.write("host.env", ignored)
		require.Contains(t, m.run("muster setup host -- --no-exec"), "systemd ignores the variable")
		require.Equal(t, ignored+"\nHOST_FLAGS=\"--no-exec\"\n", m.read("host.env"))
	}
	m.write("host.env", "\xff\xfeA\x00=\x00\n\x00")
	m.refuses("save it as UTF-8", "muster setup host")
	m.write("host.env", "#HOST_FLAGS=--slots 1 \\\nHOST_FLAGS=--no-exec\n")
	m.refuses("host.env: line 1 is a comment that ends with a backslash", "muster setup host -- --slots 2")
}

func TestSetupHost_AFailedStartCanBeCorrected(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	m := newInstalledMachine(t)
	m.write("host.env", "")
	m.invite()
	m.refuses("repeat this command", "muster setup host -- --slots 2 --user missing")
	m.run("muster setup host -- --slots 2")
	m.refuses("--force", "muster setup host -- --slots 3")
}

func TestSetupServer_EditsAnyFileThatTheServerAccepts(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	m := newInstalledMachine(t)
	m.write("secret", tlsconf.NewSecret().Text())
	m.run("install -o 999 -m 600 /etc/muster/secret /var/lib/muster/mine")
	const secret, peers = "secret-file: mine\n", "peers: n1=127.0.0.1:7390"
	for _, c := range [][2]string{
		{
			secret + "peers:\n  - n1=127.0.0.1:1 # rack 1\n#  - n2=127.0.0.1:2\n\n  - n3=127.0.0.1:3\nnode: n1\nsave_keep: 48 # two days\n",
			secret + peers + "\n# rack 1\n#  - n2=127.0.0.1:2\n\nnode: n1\nsave_keep: \"5\" # two days\n",
		},
		{
			"---\r\n  Secret_File: ~/mine\r\n  'peers': [n1=127.0.0.1:1]\r\n  node: n1\r\n...\r\n",
			"Secret_File: ~/mine\n'peers': n1=127.0.0.1:7390\nnode: n1\nsave-keep: \"5\"\n",
		},
		{
			"# as JSON\n" + `{"secret-file": "mine", "node": "n1", "peers": ["n1=127.0.0.1:1"]}`,
			"# as JSON\n\"secret-file\": \"mine\"\n\"node\": \"n1\"\n\"peers\": n1=127.0.0.1:7390\nsave-keep: \"5\"\n",
		},
	} {
		m.write("server.yaml", c[0])
		out := m.run("muster setup server --peers n1=127.0.0.1:7390 -- --save-keep 5")
		require.Contains(t, out, "Kept the secret in /var/lib/muster/mine")
		require.Equal(t, c[1], m.read("server.yaml"))
	}
}

func TestSetupServer_FindsItsFilesAsTheServiceDoes(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	m := newInstalledMachine(t)
	const config, setUp = "node: n1\npeers: [n1 = 127.0.0.1]\nretention: 7d\n", "muster setup server --peers n1=127.0.0.1 -- --retention "
	m.write("server.yaml", config)
	m.run("muster secret new | muster setup server - --peers n1=127.0.0.1")
	require.Equal(t, config+"secret-file: /var/lib/muster/secret\n", m.read("server.yaml"), "or the server would create another secret")

	m.run("cd /var/lib/muster; mv secret mine; install -d -o 999 -m 700 raft")
	m.write("server.yaml", config)
	m.write("server.env", " MUSTER_DATA_DIR = raft\r\nMUSTER_SECRET_FILE='/var/lib/muster/mine'")
	require.Contains(t, m.run(setUp+"168h"), "Kept /etc/muster/server.yaml.")
	m.refuses("--force", setUp+"1h")
	m.write("server.env", m.read("server.env")+"\nMUSTER_LEASE=soon")
	m.refuses("MUSTER_LEASE", setUp+"168h")
}
