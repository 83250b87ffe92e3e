package process

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/imagetest"
	"muster/cmd/testing/need"
)

const loginSocket = "/run/muster/logins.sock"

// patientHosts are the servers' flags with which a busy machine loses no host.
var patientHosts = []string{"--lease", "30s", "--delivery-timeout", "30s"}

func (m *labMachine) allowResearch() {
	m.must("access", "group", "research", "--role", "user", "--team", "lab")
}

// in returns the same machine for a subtest.
func (m *labMachine) in(t *testing.T) *labMachine {
	inner, cluster := *m, *m.Cluster
	inner.t, cluster.t, inner.Cluster = t, t, &cluster
	return &inner
}

// background starts a script as a user.
func (m *labMachine) background(user, name, script string) *Program {
	line := m.shell(user, script)
	p := &Program{prefix: line[:len(line)-1], binary: line[len(line)-1]}
	p.init(m.t, name)
	p.start(nil)
	return p
}

// python returns the shell command that runs a program with the package of this tree. It skips the
// test if Python lacks gRPC.
func (m *labMachine) python(name, program string) string {
	need.Command(m.t, "install python3-grpcio and python3-protobuf", need.DebianPython, "-c", "import grpc, google.protobuf.message")
	dir := filepath.Join(m.dir, "python-"+name)
	require.NoError(m.t, os.CopyFS(filepath.Join(dir, "muster"), os.DirFS("../../../../deploy/python/muster")))
	require.NoError(m.t, os.WriteFile(filepath.Join(dir, "main.py"), []byte("import muster\n"+program), 0o644))
	require.NoError(m.t, exec.Command("chmod", "-R", "a+rX", dir).Run())
	return need.DebianPython + " " + filepath.Join(dir, "main.py")
}

func TestUnixLogin_ClientsNeedNoSetting(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	lab := newLabMachine(t, New(t, patientHosts...))
	lab.host("a")
	lab.mustAs("root", "test ! -e /run/muster")
	lab.allowResearch()
	lab.awaitLogin("ann")

	t.Run("a job submits and cancels jobs, and no token is stored", func(t *testing.T) {
		m := lab.in(t)
		const script = `env >env; sbatch -Q --wait -o inner --wrap "id -un" && scancel $(sbatch --parsable --wrap "sleep 1000")`
		require.Equal(t, "ann", m.mustAs("ann", "sbatch -Q --wait -o outer --wrap '"+script+"' || cat outer; cat inner"))
		places := []string{m.dir, "/run"}
		for _, s := range m.Servers {
			places = append(places, s.Dir)
		}
		_, found := m.as("root", "grep -rlsE -D skip 'mu1-[0-9a-v]{78}' "+strings.Join(places, " "))
		require.Empty(t, found)
	})
	t.Run("a job in an image", func(t *testing.T) {
		need.Containers(t)
		image := imagetest.OCIArchive(t, imagetest.Busybox(t, "marker"))
		out := lab.in(t).mustAs("bob", "muster submit --wait --image "+image+" -- sh -c '/.muster submit --name from-image -- true'")
		require.Contains(t, out, "from-image")
		require.Contains(t, lab.in(t).must("world", "get", "from-image"), "bob")
	})
	t.Run("Python, outside and inside a job", func(t *testing.T) {
		m := lab.in(t)
		python := m.python("submits", `import os
with muster.Client() as client:
    name = "inside" if "MUSTER_WORLD" in os.environ else "outside"
    client.create_world(name, ["true"])
    print(name, client.wait(name, "completed").owner)
`)
		require.Equal(t, "outside ann", m.mustAs("ann", python))
		require.Contains(t, m.mustAs("ann", "muster submit --wait -- "+python), "inside ann")
		m.awaitRefusal("eve", python, "Denied")
		m.awaitRefusal("ann", "MUSTER_NO_UNIX_LOGIN=1 "+python, "there is no token")
	})
	t.Run("the console", func(t *testing.T) {
		require.Contains(t, lab.in(t).mustAs("ann", "muster ui"), "mb1-")
	})
	t.Run("only people log in", func(t *testing.T) {
		for user, text := range map[string]string{
			"root": "root has no Unix login", "jobs": "share this account", "daemon": "system user", "43999": "no account with the user id",
		} {
			lab.in(t).awaitRefusal(user, "muster jobs", text)
		}
		lab.in(t).awaitRefusal("eve", "muster watch", "eve")
	})
	t.Run("the socket comes last", func(t *testing.T) {
		m := lab.in(t)
		token := m.must("access", "add", "robot", "--role", "reader", "--lasting")
		require.Contains(t, m.mustAs("ann", "MUSTER_TOKEN="+token+" muster whoami --servers "+m.Addresses()), "robot")
		require.Contains(t, m.mustAs("ann", "muster whoami --servers "+strings.Replace(m.Servers[0].Address, "127.0.0.1", "localhost", 1)), "ann")
		const ownSecret = `export XDG_STATE_HOME=$PWD/state; mkdir -p state/muster; umask 077; muster secret new >state/muster/secret; `
		m.awaitRefusal("ann", ownSecret+"muster jobs --servers "+m.Addresses(), "takes precedence over your Unix login")
		m.awaitRefusal("ann", "muster jobs --insecure --servers "+m.Addresses(), "no valid credential")
	})
	t.Run("another cluster", func(t *testing.T) {
		secret := filepath.Join(t.TempDir(), "secret")
		require.NoError(t, os.WriteFile(secret, []byte(lab.in(t).must("secret", "new")), 0o600))
		address, err := need.FreeAddresses(1)
		require.NoError(t, err)
		Start(t, "other", "server", "--listen", address[0], "--data-dir", t.TempDir(), "--secret-file", secret)
		lab.in(t).awaitRefusal("ann", "muster jobs --servers "+address[0], "no valid credential; ask an operator")
	})
	t.Run("a socket that root does not own", func(t *testing.T) {
		m := lab.in(t)
		for _, path := range []string{loginSocket, filepath.Dir(loginSocket)} {
			m.mustAs("root", "chown eve "+path)
			m.awaitRefusal("ann", "muster jobs --servers "+m.Addresses(), "no valid credential")
			m.mustAs("root", "chown root "+path)
		}
	})
}

// ann works on a login node, and her tokens are far shorter than her commands and the faults.
func TestUnixLogin_LongCommandsOutlastFaults(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	need.Command(t, "install bsdutils", "script", "-qec", "true", "/dev/null")
	const lifetime = 3 * time.Second
	c := New(t, patientHosts...)
	node, worker := newLabMachine(t, c), newLabMachine(t, c)
	node.allowResearch()
	worker.host("a")
	invitation := c.must("access", "add", "front", "--role", "host", "--logins")
	agent := node.agent("front", "--login-node", "--login", invitation, "--login-lifetime", lifetime.String())
	node.awaitLogin("ann")
	require.NotContains(t, c.must("hosts"), "front")

	steps := filepath.Join(node.dir, "steps")
	require.NoError(t, os.Mkdir(steps, 0o755))
	const stages = 4
	program := fmt.Sprintf(`sh -c 'for n in $(seq %d); do until test -e %s/$n; do sleep 0.1; done; echo stage $n; done'`, stages, steps)
	node.mustAs("ann", "muster submit --name long --cwd /tmp -- "+program)
	followers := []*Program{
		node.background("ann", "srun", "cd /tmp; srun "+program),
		node.background("ann", "salloc", "cd /tmp; salloc srun "+program),
		node.background("ann", "shell", "cd /tmp; script -qec 'muster shell' /dev/null <<'END'\n"+program+"; exit\nEND"),
		node.background("ann", "logs", "muster logs -f long"),
	}
	waiters := []*Program{node.background("ann", "wait", "muster wait long")}
	stage := 0
	pass := func() {
		stage++
		require.NoError(t, os.WriteFile(filepath.Join(steps, fmt.Sprint(stage)), nil, 0o644))
		for _, p := range followers {
			c.Eventually(fmt.Sprint(p.name, " showing stage ", stage), func() bool { return strings.Contains(p.Log(), fmt.Sprint("stage ", stage)) })
		}
	}
	outlastTokens := func() { time.Sleep(lifetime + 2*time.Second) } // an expiry has no event to wait for
	pass()

	leader := c.Leader()
	leader.Kill()
	agent.Signal(syscall.SIGHUP)
	pass()

	agent.Kill()
	outlastTokens()
	late := node.background("bob", "late", "muster whoami") // it finds a stale socket
	agent.Again()
	require.Zero(t, late.Ended(), late.Log())
	pass()

	second := c.Leader()
	second.Kill()
	outlastTokens()
	leader.Start()
	pass()

	for _, p := range append(waiters, followers...) {
		require.Zero(t, p.Ended(), "%s: %s", p.name, p.Log())
	}
	for _, p := range followers {
		require.Equal(t, stages, len(regexp.MustCompile(`stage \d`).FindAllString(p.Log(), -1)), p.Log())
	}
}

func TestUnixLogin_EndsWithTheGroup(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	m := newLabMachine(t, OneServer(t))
	m.allowResearch()
	m.agent("front", "--login-node", "--login-lifetime", "3s")
	m.awaitLogin("ann")
	python := m.python("watches", "for event in muster.Client().watch():\n    print(event.world, flush=True)\n")
	watchers := []*Program{m.background("ann", "watch", "muster watch"), m.background("ann", "python", python)}
	worlds := 0
	showNewWorld := func() {
		first := worlds
		m.Eventually("both watches showing a new world", func() bool {
			worlds++
			m.mustAs("bob", fmt.Sprintf("muster world create w%d-%d --procs 1 -- true", first, worlds))
			prefix := fmt.Sprintf("w%d-", first)
			return strings.Contains(watchers[0].Log(), prefix) && strings.Contains(watchers[1].Log(), prefix)
		})
	}
	showNewWorld()
	time.Sleep(5 * time.Second) // the first tokens expire
	showNewWorld()

	m.setGroups("research:x:43100:bob\n")
	for _, p := range watchers {
		require.NotZero(t, p.Ended())
		require.Contains(t, p.Log(), "group")
	}
}

func TestUnixLogin_AgentsShareAMachine(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	m := newLabMachine(t, OneServer(t, patientHosts...))
	m.allowResearch()
	first := m.host("a")
	m.awaitLogin("ann")
	second := m.agent("b", "--login-node")
	m.Eventually("the second agent standing by", func() bool { return strings.Contains(second.Log(), "another agent") })
	first.Kill()
	m.awaitLogin("ann")

	m.mustAs("root", "rm -r /run/muster")
	m.awaitLogin("ann")

	// The lookup of bob hangs, and bob keeps calling.
	id, err := exec.LookPath("id")
	require.NoError(t, err)
	hangs := filepath.Join(m.dir, "hangs")
	script := fmt.Sprintf("#!/bin/sh\n[ \"$3\" != bob ] || { touch %s; while test -e %[1]s; do sleep 0.1; done; }\nexec %s \"$@\"\n", hangs, id)
	require.NoError(t, os.WriteFile(filepath.Join(m.bin(), "id"), []byte(script), 0o755))
	bob := m.background("bob", "bob", "muster whoami --timeout 1m")
	m.Eventually("the lookup of bob", func() bool { _, err := os.Stat(hangs); return err == nil })
	require.Contains(t, m.mustAs("ann", "muster whoami"), "ann")
	require.NoError(t, os.Remove(hangs))
	require.Zero(t, bob.Ended(), bob.Log())

	m.must("access", "group", "research", "--remove")
	m.awaitSocket(false)
	m.allowResearch()
	m.awaitLogin("ann")
	m.awaitRefusal("root", "muster host --login-node --user jobs --slots 2", "--slots has no effect")
}

func TestUnixLogin_FollowsChangesOfAccess(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	lab := newLabMachine(t, OneServer(t))
	lab.allowResearch()
	lab.setGroups(labGroups + "b\xfcro:x:43101:ann\n") // a name in Latin-1 keeps nobody out
	lab.agent("front", "--login-node")
	lab.awaitLogin("ann")
	add := func(name, user string) string {
		return lab.must("access", "add", name, "--role", "user", "--team", "lab", "--unix-user", user)
	}

	// The agent still has ann's earlier token.
	lab.must("access", "revoke", "ann")
	add("ann", "ann")
	lab.mustAs("ann", "muster whoami")

	invitation := add("bob@example.org", "bob")
	lab.mustAs("bob", "echo "+invitation+" >invitation; muster login invitation")
	lab.must("access", "add", "bob@example.org", "--role", "reader")
	lab.shows(`bob +bob@example.org +demoted to reader`, "access", "group")
	lab.awaitRefusal("bob", "XDG_CONFIG_HOME=$PWD/empty muster whoami", "was demoted to the role reader")
	add("bob@example.org", "bob") // this ends his stored token
	lab.awaitRefusal("bob", "muster whoami", "run 'muster logout'")
	require.Contains(t, lab.mustAs("bob", "muster logout && muster whoami"), "You are bob@example.org")

	t.Run("Python gets a new token", func(t *testing.T) {
		m := lab.in(t)
		python := m.python("renews", `from unittest import mock
from muster import _unix_login
login = _unix_login.UnixLogin()
first = login.token(60)
login.doubt()
with mock.patch.object(_unix_login, "_call", side_effect=[{"token": t, "seconds": 60} for t in (first, "next")]):
    print(login.token(60))
`)
		require.Equal(t, "next", m.mustAs("ann", python))
	})

	t.Run("Python awaits the agent once a server has refused the token", func(t *testing.T) {
		m := lab.in(t)
		python := m.python("awaits", `from unittest import mock
from muster import _unix_login
login = _unix_login.UnixLogin()
login.token(60)
login.doubt()
with mock.patch.object(_unix_login, "_call", side_effect=_unix_login.NoToken("the agent is down")):
    try:
        print("it has kept", login.token(60))
    except _unix_login.NoToken as failure:
        print(f"{failure}, final: {failure.is_final}")
`)
		require.Equal(t, "the agent is down, final: False", m.mustAs("ann", python))
	})
}

func TestUnixLogin_AgentRestartsDuringAnOutage(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	m := newLabMachine(t, OneServer(t))
	m.allowResearch()
	agent := m.agent("front", "--login-node")
	m.awaitLogin("ann")
	m.Servers[0].Kill()
	agent.Kill()
	agent.Again()
	m.Eventually("a command that blames the servers", func() bool {
		const noAnswer = 3
		code, out := m.as("ann", "muster whoami --timeout 1s")
		return code == noAnswer && strings.Contains(out, m.Servers[0].Address)
	})
	m.Servers[0].Start()
	m.awaitLogin("ann")
}

func TestUnixLogin_StoppedAgentBlocksNoOtherCluster(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	m := newLabMachine(t, OneServer(t))
	m.allowResearch()
	agent := m.agent("front", "--login-node")
	m.awaitLogin("ann")
	agent.Stop()
	address, err := need.FreeAddresses(1)
	require.NoError(t, err)

	bob := m.background("bob", "bob", "muster whoami --servers "+m.Addresses())
	eve := m.background("eve", "eve", "muster whoami --timeout 1m --servers "+address[0])
	require.NotZero(t, bob.Ended())
	require.Contains(t, bob.Log(), "no Unix login either, since the agent of this machine does not answer")
	m.background("eve", "server", "exec muster server --min-free -1 --listen "+address[0]) // it creates her secret
	require.Zero(t, eve.Ended(), eve.Log())
}
