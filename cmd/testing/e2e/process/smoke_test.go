package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/local"
	"muster/cmd/testing/need"
	"muster/transport/client"
)

// TestSmoke does Muster's main job with real processes: a job runs through the death of the leader,
// a save and a restore, and none of its ranks starts twice.
func TestSmoke(t *testing.T) {
	pool := newPatientPool(t)
	finish := filepath.Join(pool.dir, "finish")
	saved := filepath.Join(pool.dir, "saved.state")
	starts := filepath.Join(pool.dir, "starts")
	const script = `echo $RANK >>"$1"; echo rank $RANK began; until [ -e "$2" ]; do sleep 0.1; done; echo rank $RANK ended`
	t.Cleanup(func() { _ = os.WriteFile(finish, nil, 0o600) }) // keepers outlive their agent

	pool.succeeds("submit", "--name", "train", "--procs", "2", "--", "sh", "-c", script, "sh", starts, finish)
	pool.shows("Job train is Live", "world", "wait", "train", "--for", "live")

	killed := pool.leader("")
	require.NoError(t, pool.running[killed.Name].Kill())
	delete(pool.running, killed.Name)
	pool.leader(killed.Name)

	pool.shows("Saved", "state", "save", saved)
	pool.succeeds("world", "create", "later", "--procs", "1")
	require.Contains(t, pool.shows("train", "world", "list"), "later")
	pool.shows("Restored 1 world", "state", "restore", saved, "--yes")
	require.NotContains(t, pool.shows("train", "world", "list"), "later")

	pool.startServer(killed)
	require.NoError(t, os.WriteFile(finish, nil, 0o600))
	require.Contains(t, pool.succeeds("wait", "train"), "Completed")
	for rank := range 2 {
		pool.shows(fmt.Sprintf("rank %d began\nrank %[1]d ended\n", rank), "logs", fmt.Sprint("train/", rank))
	}
	started, err := os.ReadFile(starts)
	require.NoError(t, err)
	require.ElementsMatch(t, []string{"0", "1"}, strings.Fields(string(started)))
	pool.shows("Completed", "--servers", killed.Address, "view", "--stale", "--ended")
}

// longTimeouts outlast any test, so a slow machine causes no expiry. It may cause elections, which
// only delay the commands.
var longTimeouts = []string{
	"--lease", "1h", "--delivery-timeout", "1h", "--start-timeout", "1h", "--eviction-timeout", "never",
	"--election-timeout", "1s",
}

// patientPool is three servers and a host that need no real time, unlike those of a Cluster. They
// write only to the test's directory.
type patientPool struct {
	t         *testing.T
	binary    string
	dir       string
	nodes     []cluster.Node
	addresses []string
	running   map[string]*local.Process // by the name of the server or host
}

func newPatientPool(t *testing.T) *patientPool {
	binary, err := built()
	require.NoError(t, err)
	p := &patientPool{t: t, binary: binary, dir: t.TempDir(), running: map[string]*local.Process{}}
	t.Cleanup(p.end)
	p.nodes, err = cluster.Plan{Size: 3, Dir: p.dir, Flags: longTimeouts}.Nodes()
	require.NoError(t, err)
	for _, node := range p.nodes {
		p.addresses = append(p.addresses, node.Address)
		p.startServer(node)
	}
	p.leader("")
	p.running["host"] = p.start("host", "host", "--servers", strings.Join(p.addresses, ","), "--machine", "node-a",
		"--state-dir", filepath.Join(p.dir, "host"), "--slots", "2", "--devices", "none", "--cgroups", "off")
	return p
}

func (p *patientPool) logOf(name string) string { return filepath.Join(p.dir, name+".log") }

func (p *patientPool) start(name string, args ...string) *local.Process {
	process, err := local.Start(p.logOf(name), exec.Command(p.binary, args...))
	require.NoError(p.t, err)
	return process
}

func (p *patientPool) startServer(node cluster.Node) {
	// A nearly full disk would make the leader refuse new worlds.
	p.running[node.Name] = p.start(node.Name, append(node.Args(), "--min-free", "-1")...)
}

// end kills all processes, and shows their logs if the test has failed.
func (p *patientPool) end() {
	for name, process := range p.running {
		if !process.Ended() {
			_ = process.Kill()
		}
		if p.t.Failed() {
			log, _ := os.ReadFile(p.logOf(name))
			p.t.Logf("last lines of %s:\n%s", name, lastLines(string(log), 60))
		}
	}
}

// superviseServers does what the unit of systemd does for a server that has ended itself because a
// write to its disk took too long. Any other end fails the test.
func (p *patientPool) superviseServers() {
	const exitDiskHangs = 5
	for _, node := range p.nodes {
		process := p.running[node.Name]
		if process == nil || !process.Ended() {
			continue
		}
		err := process.Wait(p.t.Context())
		exit, failed := errors.AsType[*exec.ExitError](err)
		require.True(p.t, failed && exit.ExitCode() == exitDiskHangs, "server %s has ended: %v", node.Name, err)
		p.startServer(node)
	}
}

// await polls until check returns no error.
func (p *patientPool) await(check func() error) {
	p.t.Helper()
	deadline := time.Now().Add(need.Patience)
	for err := check(); err != nil; err = check() {
		require.True(p.t, time.Now().Before(deadline), "after %v: %v", need.Patience, err)
		p.superviseServers()
		time.Sleep(20 * time.Millisecond)
	}
}

// leader waits for a leader whose name is not the former one.
func (p *patientPool) leader(former string) (leader cluster.Node) {
	p.t.Helper()
	sdk, err := client.New(client.Config{Servers: p.addresses})
	require.NoError(p.t, err)
	defer sdk.Close()
	p.await(func() error {
		ctx, cancel := context.WithTimeout(p.t.Context(), time.Minute)
		defer cancel()
		found, err := sdk.Cluster().FindLeader(ctx)
		i := slices.IndexFunc(p.nodes, func(n cluster.Node) bool { return n.Name == found.GetNode() })
		if i < 0 || found.GetNode() == former {
			return fmt.Errorf("no new leader: %v, %v", found, err)
		}
		leader = p.nodes[i]
		return nil
	})
	return leader
}

// command runs a command to its end. The output has both streams.
func (p *patientPool) command(args ...string) (output string, err error) {
	p.t.Helper()
	const name = "command"
	require.NoError(p.t, os.RemoveAll(p.logOf(name)))
	common := []string{"--servers", strings.Join(p.addresses, ","), "--timeout", need.Patience.String()}
	process := p.start(name, slices.Concat(common, args)...)
	p.running[name] = process
	p.await(func() error {
		if !process.Ended() {
			return fmt.Errorf("muster %v still runs", args)
		}
		return nil
	})
	printed, err := os.ReadFile(p.logOf(name))
	require.NoError(p.t, err)
	return string(printed), process.Wait(p.t.Context())
}

// succeeds runs a command once, and returns its output.
func (p *patientPool) succeeds(args ...string) string {
	p.t.Helper()
	output, err := p.command(args...)
	require.NoError(p.t, err, "muster %v: %s", args, output)
	return output
}

// shows repeats a command until it succeeds and prints a text, and returns all that it has printed.
// It is for queries, and for transfers that an election can interrupt.
func (p *patientPool) shows(text string, args ...string) (output string) {
	p.t.Helper()
	p.await(func() (err error) {
		output, err = p.command(args...)
		if err != nil || !strings.Contains(output, text) {
			return fmt.Errorf("muster %v has not printed %q (%v): %s", args, text, err, output)
		}
		return nil
	})
	return output
}
