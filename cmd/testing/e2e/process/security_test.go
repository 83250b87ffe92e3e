package process

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"muster/cmd/testing/need"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

// underLoad creates and stops worlds until end is called. No request may fail.
func underLoad(t *testing.T, id int, cl *client.Client) (end func()) {
	stop, cancel := context.WithCancel(t.Context())
	var g errgroup.Group
	var acked atomic.Int64
	l := newLoad(id, cl, &acked, 1)
	g.Go(func() error { return l.until(stop, l.world) })
	return func() {
		before := acked.Load()
		progress := assert.Eventually(t, func() bool { return acked.Load() > before }, patience, 10*time.Millisecond)
		cancel()
		require.NoError(t, g.Wait())
		require.True(t, progress)
	}
}

func TestSecure_RollingWithoutAFailedRequest(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--insecure")
	require.Contains(t, c.must("status", "--insecure"), "the cluster is open")
	_, _, errs := c.Muster("status")
	require.Contains(t, errs, "add --insecure if you accept that")
	host := []string{"host", "--servers", c.Addresses(), "--machine", "a", "--state-dir", t.TempDir(), "--keep", "20s"}
	agent := Start(t, "agent", append(host, "--insecure")...)
	c.must("world", "create", "job", "--insecure", "--procs", "1", "--", "sleep", "100")
	c.must("world", "wait", "job", "--for", "live", "--insecure")

	end := underLoad(t, 0, c.Client())
	for _, s := range c.Servers {
		require.Zero(t, s.Stop())
		s.Flags = append(slices.Clone(s.Flags), "--insecure=false")
		s.Start()
		c.WaitReady()
	}
	end()
	c.access = client.Config{}
	c.client = c.Client()
	end = underLoad(t, 1, c.client)
	c.Eventually("the alarm", func() bool { return strings.Contains(c.must("status"), "still without an identity: host a") })
	c.refuses("would cut off host a", "cluster", "secure")
	invitation := c.must("access", "add", "a", "--role", "host")
	agent.Kill()
	agent = Start(t, "agent", append(host, "--login", invitation)...)
	c.joined(agent)
	c.Eventually("a secured cluster", func() bool { code, _, _ := c.Muster("cluster", "secure"); return code == 0 })

	s := c.Servers[0]
	c.Eventually("n1 to be secured", func() bool {
		nodes := c.Status().GetNodes()
		return len(nodes) > 0 && nodes[0].GetSecurity().GetSecured()
	})
	s.Kill()
	s.Flags = append(s.Flags, "--insecure")
	s.Start()
	c.WaitReady()
	end()
	for _, s := range c.Servers {
		_, _, errs = s.Muster("status", "--insecure")
		require.Contains(t, errs, "this cluster speaks TLS")
	}
	require.Contains(t, agent.Log(), "rank goes on")
	c.must("world", "wait", "job", "--for", "live")
	c.must("cluster", "secure", "--off")
	c.Eventually("an open node", func() bool { code, _, _ := s.Muster("status", "--insecure"); return code == 0 })
	agent.Stop()
}

func TestRotate_UnderLoad(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	dir := t.TempDir()
	secret, token := filepath.Join(dir, "secret"), filepath.Join(dir, "token")
	old, err := tlsconf.ReadPrivate(tlsconf.UserSecretPath())
	require.NoError(t, errors.Join(err, tlsconf.WritePrivate(secret, old)))
	root := "--secret-file=" + secret
	c := New(t, root)
	agent, _ := startHost(t, c, "a", "--login", c.must("access", "add", "a", "--role", "host"))
	require.NoError(t, tlsconf.WritePrivate(token, c.must("access", "add", "ci", "--role", "operator", "--lasting")))
	c.must("access", "add", "away", "--role", "reader", "--lasting")
	c.access = client.Config{TokenFile: token}
	c.client = c.Client()
	c.must("world", "create", "job", "--procs", "1", "--secret-env", "PATH", "--", "sleep", "100")
	c.must("world", "wait", "job", "--for", "live")
	end := underLoad(t, 0, c.Client())

	c.must("secret", "new", "--add", secret)
	c.Eventually("the rotation", func() bool { code, _, _ := c.Muster(root, "secret", "rotate"); return code == 0 })
	c.Eventually("all others to learn", func() bool { return strings.Contains(c.must(root, "status")+"\n", "still used by away\n") })
	c.refuses("would cut off away", root, "secret", "retire")
	c.must(root, "secret", "retire", "--anyway")
	leader := c.Leader()
	leader.Kill()
	leader.Start()
	c.WaitReady()
	end()

	_, _, errs := c.Muster("status")
	require.Contains(t, errs, "no valid credential", "with the old secret")
	agent.Kill()
	agent.Again()
	c.must(root, "world", "restart", "job", "--all")
	c.must(root, "world", "wait", "job", "--for", "live")
	agent.Stop()
}

// TestSecret_LostOnAllNodes: the log is kept, and identities and secret variables are not.
func TestSecret_LostOnAllNodes(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	c.must("access", "add", "ann", "--role", "operator")
	c.must("world", "create", "job", "--procs", "1", "--secret-env", "PATH", "--", "true")
	next := c.must("secret", "new")
	for _, s := range c.Servers {
		s.Kill()
		require.NoError(t, tlsconf.WritePrivate(filepath.Join(s.Dir, "secret"), next))
		s.Start()
		require.Equal(t, 1, s.Ended())
		require.Contains(t, s.Log(), "pass --new-secret")
		s.Flags = append(slices.Clone(s.Flags), "--new-secret")
		s.Start()
	}
	root := "--secret-file=" + filepath.Join(c.Servers[0].Dir, "secret")
	require.NotContains(t, c.must(root, "access", "list"), "ann")
	startHost(t, c, "a", root)
	c.Eventually("the reason", func() bool {
		return strings.Contains(c.must(root, "explain", "job"), "the secret variable PATH has no value")
	})
}

// TestFlood_CostsNoElection replays one greeting as fast as this machine can. Each costs the leader
// half a handshake.
func TestFlood_CostsNoElection(t *testing.T) {
	need.RealTime(t)
	c := New(t)
	leader, term := c.Leader(), c.leadingTerm()
	m, err := c.client.Join(t.Context(), client.MemberConfig{World: "w"})
	require.NoError(t, err)
	near, far := net.Pipe()
	go tlsconf.Client{Protocol: tlsconf.ProtocolPeer}.Handshake(t.Context(), near, "")
	hello := make([]byte, 4096)
	n, _ := far.Read(hello)
	far.Close()

	var flood sync.WaitGroup
	defer flood.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for range 256 {
		flood.Go(func() {
			for dialer := (net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}); ctx.Err() == nil; {
				if conn, err := dialer.DialContext(ctx, "tcp", leader.Address); err == nil {
					_, _ = conn.Write(hello[:n])
					_, _ = conn.Read(make([]byte, 1))
					conn.Close()
				}
			}
		})
	}
	incarnation, later := m.Incarnation(), m.Lease().Add(2*time.Second)
	c.Eventually("two seconds of reports", func() bool { return m.Lease().After(later) })
	code, _, errs := leader.Muster("world", "list")
	require.Zero(t, code, errs)
	require.Equal(t, term, c.leadingTerm())
	require.Equal(t, incarnation, m.Incarnation())
}

// TestAttacks_OnTheMachine: a program, as another user, finds no credential but its pass, in no
// variable, file or argument.
func TestAttacks_OnTheMachine(t *testing.T) {
	need.RealTime(t)
	need.Command(t, "run it as root, on a machine with the user nobody",
		"setpriv", "--reuid=nobody", "--clear-groups", "test", "-x", os.TempDir())
	t.Parallel()
	c := New(t)
	dir, err := os.MkdirTemp("", "muster-")
	require.NoError(t, errors.Join(err, os.Chmod(dir, 0o755)))
	defer os.RemoveAll(dir)
	const program = `
		env | grep -e muster-secret- -e mt1-; echo "pass ${MUSTER_TOKEN%%-*} of $(id -un), key of ${#KEY}" >/dev/stdout
		grep -rs . invitation state logs saved "$XDG_STATE_HOME" /proc/$PPID/environ
		echo 7 >"$MUSTER_PROGRESS" && echo '{"message": "gave up"}' >"$TORCHELASTIC_ERROR_FILE"
		./muster world stop job; MUSTER_TOKEN= ./muster status
		while [ ! -e done ]; do sleep 0.1; done; printf '\033[2J%s\n' "$KEY"; exit 1`
	script := exec.Command("sh", "-ec", `
		cp "$0" muster; ./muster state save saved
		./muster access add gpu --role host --uses 2 >invitation
		./muster host --state-dir state --login "$(cat invitation)" || true
		./muster host --state-dir state --servers 192.0.2.1:1 --advertise here || true
		MUSTER_SECRET=$(./muster secret new) ./muster host --world job --state-dir state --log-dir logs --login invitation --user nobody --log-level error &
		KEY=hunter2 ./muster world create job --procs 1 --secret-env KEY -- sh -c "$1"
		timeout 30 sh -c 'until ./muster world get job -o json | grep "step.: .7"; do sleep 0.1; done'
		grep -r -D skip hunter2 state logs "$2" || true
		touch done; wait; ./muster world get job`, Binary(t), program, c.Servers[0].Dir)
	script.Dir, script.Env = dir, append(os.Environ(), "MUSTER_SERVERS="+c.Addresses())
	out, err := script.CombinedOutput()
	require.NoError(t, err, "%s", out)
	for _, want := range []string{"other users can read the arguments", "programs could read the cluster's secret", "| ***", "gave up", `"step": "7"`} {
		require.Contains(t, string(out), want)
	}
	require.NotRegexp(t, "hunter2|binary file|\033", string(out))
	require.Regexp(t, `^pass mp1 of nobody, key of 7\n.*cannot stop job job with the pass.*\n.*no valid credential.*\n.*\*\*\*$`,
		c.must("logs", "job/0", "--log-dir", filepath.Join(dir, "logs")))
}
