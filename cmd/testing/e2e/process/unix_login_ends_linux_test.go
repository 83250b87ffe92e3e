package process

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/transport/tlsconf"
)

// These tests change the access of a client that is already running.

// awaitPrinted waits until a program has printed a text.
func (m *labMachine) awaitPrinted(p *Program, text string) {
	m.t.Helper()
	m.Eventually(p.name+" printing "+text, func() bool { return strings.Contains(p.Log(), text) })
}

// pausingPython starts a program that makes a call, waits for resume, and makes another call.
func (m *labMachine) pausingPython(user string) (p *Program, resume func()) {
	m.t.Helper()
	cue := filepath.Join(m.dir, "resume")
	p = m.background(user, "python", m.python("pauses", `import os, time
with muster.Client() as client:
    client.create_world("before", ["true"])
    print("paused", flush=True)
    while not os.path.exists("`+cue+`"):
        time.sleep(0.1)
    client.create_world("after", ["true"])
`))
	m.awaitPrinted(p, "paused")
	return p, func() { require.NoError(m.t, os.WriteFile(cue, nil, 0o644)) }
}

func TestUnixLogin_EndsWhenTheIdentityLosesItsUnixUser(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	m := newLabMachine(t, OneServer(t))
	m.allowResearch()
	m.agent("front", "--login-node")
	m.awaitLogin("ann")
	python, resume := m.pausingPython("ann")

	m.must("access", "add", "ann", "--role", "user", "--no-unix-user")
	resume()
	require.NotZero(t, python.Ended())
	require.Contains(t, python.Log(), "Denied")
}

func TestUnixLogin_IdlePythonFollowsARetiredSecret(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	secret := filepath.Join(t.TempDir(), "secret")
	old, err := tlsconf.ReadPrivate(tlsconf.UserSecretPath())
	require.NoError(t, errors.Join(err, tlsconf.WritePrivate(secret, old)))
	root := "--secret-file=" + secret
	m := newLabMachine(t, OneServer(t, root))
	m.allowResearch()
	m.agent("front", "--login-node", root)
	m.awaitLogin("ann")
	python, resume := m.pausingPython("ann")

	m.must("secret", "new", "--add", secret)
	for _, step := range []string{"rotate", "retire"} {
		m.Eventually("secret "+step, func() bool { code, _, _ := m.Muster(root, "secret", step); return code == 0 })
	}
	m.Servers[0].Kill()
	m.Servers[0].Start()
	m.awaitLogin("bob")
	resume()
	require.Zero(t, python.Ended(), python.Log())
}

func TestUnixLogin_SallocFreesItsHostsWhenTheUserLeavesTheGroup(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	m := newLabMachine(t, OneServer(t, patientHosts...))
	m.allowResearch()
	m.host("a", "--login-lifetime", "3s")
	m.awaitLogin("ann")
	salloc := m.background("ann", "salloc", "cd /tmp; exec salloc sh -c 'echo begun; while kill -0 $PPID; do sleep 0.5; done'")
	m.awaitPrinted(salloc, "begun")

	m.setGroups("research:x:43100:bob\n")
	m.awaitPrinted(salloc, "has been revoked")
	m.shows(`Status: +Stopped`, "world", "get", "interactive-1")
}
