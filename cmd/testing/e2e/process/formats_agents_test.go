package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

// agentArchives has an archive of each release with the files of agents and users:
//
//	secret, n1, n2, n3  their cluster, and saved.state its last state
//	invited             the state directory of an agent that has logged in
//	rooted              that of an agent with the cluster's secret
//	shared              from v1.1.0 on, that of an agent that runs a teamWork
//	teams               the files of keepAnswers for that work
//	pool                from v1.2.0 on, the state directory of an agent that runs a poolWork
//	pools               the token of that work
//	batch               from v1.3.0 on, the state directory of an agent that runs a batchWork
//	batches             the token of that work
//	config              XDG_CONFIG_HOME of the user ann, with her login
//	ci.token            a file for MUSTER_TOKEN_FILE
//
// No test may use a credential with an end, since the calendar moves on.
const agentArchives = archives + "/agents"

// archivedAddresses are fixed, since logins and agents store them, also as hashes in file names.
var archivedAddresses = []string{"127.72.0.1:19380", "127.72.0.2:19380", "127.72.0.3:19380"}

var archivedHosts = []string{"invited", "rooted"}

var usesArchivedAddresses sync.Mutex

// reserveArchivedAddresses waits for other tests that use them. Between processes, a UDP port is
// the lock.
func reserveArchivedAddresses(t *testing.T) {
	usesArchivedAddresses.Lock()
	t.Cleanup(usesArchivedAddresses.Unlock)
	for deadline := time.Now().Add(4 * patience); ; time.Sleep(100 * time.Millisecond) {
		lock, err := net.ListenPacket("udp", archivedAddresses[0])
		if err == nil {
			t.Cleanup(func() { _ = lock.Close() })
			return
		}
		require.True(t, errors.Is(err, syscall.EADDRINUSE) && time.Now().Before(deadline), err)
	}
}

// agentArchive is the cluster of an archive in agentArchives.
type agentArchive struct {
	*Cluster
	dir string
}

// openAgentArchive returns the cluster in dir. Its servers do not run yet.
func openAgentArchive(t *testing.T, dir string, flags ...string) agentArchive {
	reserveArchivedAddresses(t)
	secret := filepath.Join(dir, "secret")
	c := planned(t, client.Config{SecretFile: secret}, cluster.Plan{
		Size: 3, Dir: dir, Addresses: archivedAddresses,
		Flags: append([]string{"--secret-file", secret, "--lease", "10m", "--delivery-timeout", "10m"}, flags...),
	})
	return agentArchive{c, dir}
}

func (a agentArchive) start(servers ...*Server) {
	for _, s := range servers {
		s.Start()
	}
	a.WaitReady()
}

// startWithoutFirstServer leaves the cluster serving while n1 is down. Old rules move only once all
// voters have started.
func (a agentArchive) startWithoutFirstServer() {
	a.start(a.Servers...)
	require.Zero(a.t, a.Servers[0].Stop())
	a.WaitReady()
}

func (a agentArchive) path(name string) string { return filepath.Join(a.dir, name) }

// asRoot runs a verb that must succeed.
func (a agentArchive) asRoot(args ...string) string {
	a.t.Helper()
	return a.must(append([]string{"--secret-file", a.path("secret")}, args...)...)
}

// startAgent gives an agent only the first server, so that it stores the others. Its paths are
// relative, since the archive moves.
func (a agentArchive) startAgent(name string, flags ...string) *Program {
	agent := &Program{prefix: []string{"sh", "-c", `cd "$0" && exec "$@"`, a.dir}}
	agent.init(a.t, name)
	agent.start(append([]string{"host", "--servers", archivedAddresses[0], "--machine", name, "--label", "name=" + name,
		"--state-dir", name, "--slots", "4", "--log-bytes", "100", "--keep", "2m"}, flags...))
	a.joined(agent)
	return agent
}

// launch creates a world with one rank on a host, and waits for a condition.
func (a agentArchive) launch(host, world, until, script string, flags ...string) {
	a.t.Helper()
	args := append([]string{"world", "create", host + "-" + world, "--procs", "1", "--on", "name=" + host, "--cwd", "/"}, flags...)
	a.asRoot(append(args, "--", "sh", "-c", script)...)
	a.asRoot("world", "wait", host+"-"+world, "--for", until, "--timeout", "30s")
}

// keptOutput reads the output of a world from the files of its agent.
func (a agentArchive) keptOutput(host, world string) string {
	return a.asRoot("logs", host+"-"+world+"/0", "--state-dir", a.path(host))
}

// processes returns the ids that a program has printed: that of its keeper, and its own.
func (a agentArchive) processes(host, world string) (keeper, program int) {
	a.Eventually("the process ids of "+world, func() bool {
		_, err := fmt.Sscanf(a.keptOutput(host, world), "started %d %d", &keeper, &program)
		return err == nil
	})
	return keeper, program
}

// awaitCopyOfOutput waits until the server n2 has stored a line that a world has
// printed. An agent sends the last output of its ranks with a delay.
func (a agentArchive) awaitCopyOfOutput(world, line string) {
	a.Eventually("a copy of the output of "+world, func() bool {
		files, _ := filepath.Glob(a.path("n2/output/*"))
		return slices.ContainsFunc(files, func(file string) bool {
			content, _ := os.ReadFile(file)
			return strings.Contains(string(content), world) && strings.Contains(string(content), line)
		})
	})
}

// rotatedLines are written in two parts, which exceed --log-bytes together.
var rotatedLines = []string{strings.Repeat("a", 60), strings.Repeat("b", 60)}

// TestFormats_WriteAgents is a part of "make formats".
func TestFormats_WriteAgents(t *testing.T) {
	need.RealTime(t)
	if *release == "" {
		t.Skip("it writes the archive of a new release: make formats RELEASE=NUMBER")
	}
	t.Setenv("MUSTER_CGROUPS", "off") // else the archive names control groups of this machine
	dir := t.TempDir()
	require.NoError(t, tlsconf.WritePrivate(filepath.Join(dir, "secret"), tlsconf.NewSecret().Text()))
	a := openAgentArchive(t, dir, absentRelay(t)...)
	a.start(a.Servers...)
	agents := []*Program{
		a.startAgent("invited", "--login", a.asRoot("access", "add", "invited", "--role", "host")),
		a.startAgent("rooted", "--secret-file", "secret"),
	}
	shared := a.startAgent("shared", append([]string{"--secret-file", "secret"}, teamHost...)...)
	work := teamWork{a.Cluster, t, "vision", a.path("teams")}
	work.begin(Binary(t))
	a.Eventually("copies of the upload that survive a crash", func() bool {
		notes, _ := filepath.Glob(a.path("shared/uploads/*/copy.json"))
		return len(notes) > 0 && !slices.ContainsFunc(notes, func(file string) bool {
			note, _ := os.ReadFile(file)
			return !strings.Contains(string(note), `"Synced":true`)
		})
	})
	pool := newPoolWork(t, a.Cluster, "pool", a.path("pools"))
	poolAgent := pool.startHost(Binary(t), dir, "--keep", "2m")
	pool.begin(Binary(t))
	batch := newBatchWork(t, a.Cluster, "batch", a.path("batches"))
	batchAgent := batch.startHost(Binary(t), dir, "--keep", "2m")
	batch.beginForArchive()
	for _, pattern := range []string{"images/cache/*/synced", "logs/batch-slow/*/*.series"} {
		a.Eventually("the files "+pattern, func() bool {
			files, _ := filepath.Glob(a.path("batch/" + pattern))
			return len(files) > 0
		})
	}
	var ending []int
	for _, host := range archivedHosts {
		a.launch(host, "rotated", "completed", fmt.Sprintf("echo %s; sleep 1; echo %s", rotatedLines[0], rotatedLines[1]))
		a.launch(host, "retried", "ended", `echo attempt $MUSTER_ATTEMPT; exit 3`, "--restart", "all", "--max-restarts", "1")
		a.launch(host, "running", "live", `echo started $PPID $$; exec sleep 600`)
		a.launch(host, "unreported", "live", `trap 'echo bad data; exit 17' USR1; echo started $PPID $$; for i in $(seq 100); do sleep 1; done`)
		a.awaitCopyOfOutput(host+"-retried", "attempt 2")
		a.processes(host, "running")
		keeper, program := a.processes(host, "unreported")
		ending = append(ending, keeper, program)
	}
	for i, agent := range agents {
		agent.Kill()
		require.NoError(t, syscall.Kill(ending[2*i+1], syscall.SIGUSR1))
	}
	requireGone(t, a.Cluster, ending)

	a.asRoot("access", "add", "guest", "--role", "reader", "--lasting", "--ttl", "720h")
	require.NoError(t, tlsconf.WritePrivate(a.path("ci.token"), a.asRoot("access", "add", "ci", "--role", "reader", "--lasting")+"\n"))
	invitation := a.asRoot("access", "add", "ann", "--role", "operator")
	t.Setenv("XDG_CONFIG_HOME", a.path("config"))
	code, _, errs := a.Servers[0].Muster("login", invitation)
	require.Zero(t, code, errs)
	require.Contains(t, printed(t, exec.Command(Binary(t), "whoami")), "ann") // stores the other servers

	shared.Kill()
	poolAgent.Kill()
	batchAgent.Kill()
	keepAnswers(work)
	a.asRoot("state", "save", a.path("saved.state"))
	keepRecords(t, a.path("saved.state"))
	for _, name := range []string{"gpus", "boot", "watermark", "joined", "scratch"} {
		_, err := os.Stat(a.path("pool/" + name))
		require.NoError(t, err, "the archive lacks a kind of file")
	}
	a.RequireConverged()
	for _, s := range a.Servers {
		require.Zero(t, s.Stop())
	}
	pack(t, dir, agentArchives)
	for _, host := range archivedHosts {
		keeper, program := a.processes(host, "running")
		require.NoError(t, syscall.Kill(program, syscall.SIGTERM))
		requireGone(t, a.Cluster, []int{keeper})
	}
	a.start(a.Servers...)
	require.Zero(t, a.startAgent("shared", teamHost...).Stop()) // ends its programs
	require.Zero(t, pool.startHost(Binary(t), dir).Stop())
	require.Zero(t, batch.startHost(Binary(t), dir).Stop())
}

// printed runs a command that must succeed, and returns its standard output.
func printed(t testing.TB, cmd *exec.Cmd) string {
	t.Helper()
	var errs strings.Builder
	cmd.Stderr = &errs
	out, err := cmd.Output()
	require.NoError(t, err, "%v: %s%s", cmd.Args, out, &errs)
	return strings.TrimSpace(string(out))
}

// grpcPython returns a Python that can use the package, or skips the test.
func grpcPython(t *testing.T) string {
	python := cmp.Or(os.Getenv("MUSTER_PYTHON"), need.DebianPython)
	need.Command(t, "install python3-grpcio and python3-protobuf", python, "-c", "import grpc, google.protobuf.message")
	return python
}

// TestFormats_AgentsOfAllReleases: an agent of this binary continues in the state directory of each
// release, after a crash of its machine. It finds the cluster although its only server is down.
func TestFormats_AgentsOfAllReleases(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	forEachArchive(t, agentArchives, func(t *testing.T, dir string) {
		a := openAgentArchive(t, dir)
		a.startWithoutFirstServer()
		a.asRoot("state", "diff", a.path("saved.state"))
		requireRecords(t, a.path("saved.state"))
		for _, w := range archivedWork(t, a.Cluster, a.path("teams")) {
			agent := a.startAgent("shared", teamHost...)
			w.finish(2, "used")
			require.Zero(t, agent.Stop())
		}
		for _, w := range archivedPoolWork(t, a.Cluster, a.path("pools")) {
			agent := w.startHost(Binary(t), dir)
			w.finish()
			require.Zero(t, agent.Stop())
		}
		for _, w := range archivedBatchWork(t, a.Cluster, a.path("batches")) {
			agent := w.startHost(Binary(t), dir)
			w.finish()
			w.requireFilesOfHost()
			require.Zero(t, agent.Stop())
		}
		for _, host := range archivedHosts {
			before := a.keptOutput(host, "running")
			require.Equal(t, strings.Join(rotatedLines, "\n"), a.keptOutput(host, "rotated"))
			require.Contains(t, a.asRoot("logs", host+"-retried/0"), "attempt 2", "the servers have lost the last output")
			agent := a.startAgent(host)

			for world, cause := range map[string]string{"unreported": `(?s)exited with code 17.*bad data`, "running": "its keeper was killed"} {
				a.asRoot("world", "wait", host+"-"+world, "--for", "ended", "--timeout", "30s")
				require.Regexp(t, cause, a.asRoot("explain", host+"-"+world))
			}
			require.Equal(t, before, a.keptOutput(host, "running"), "the program was started again")
			require.Equal(t, strings.Join(rotatedLines, "\n"), a.asRoot("logs", host+"-rotated/0"))
			for attempt := 1; attempt <= 2; attempt++ {
				require.Equal(t, fmt.Sprint("attempt ", attempt), a.asRoot("logs", host+"-retried/0", "--attempt", strconv.Itoa(attempt)))
			}
			require.Regexp(t, `\d\d:\d\d:\d\d.* bad data`, a.asRoot("logs", host+"-unreported", "--around-failure"))
			a.launch(host, "new", "completed", "true")
			require.Zero(t, agent.Stop())
		}
	})
}

// TestFormats_LoginsOfAllReleases: each kind of client uses the login and the token file of each
// release. The only server of the login is down, so they also need the list of the others.
func TestFormats_LoginsOfAllReleases(t *testing.T) {
	need.RealTime(t)
	source, err := filepath.Abs("../../../../deploy/python")
	require.NoError(t, err)
	const inPython = "import muster; print(muster.Client().call(muster.api.WhoAmIRequest()).name)"
	whoAmI := map[string]func(*testing.T) string{
		"command line": func(t *testing.T) string {
			name, _, _ := strings.Cut(strings.TrimPrefix(printed(t, exec.Command(Binary(t), "whoami", "--timeout", "30s")), "You are "), ",")
			return name
		},
		"Go": func(t *testing.T) string {
			sdk, err := client.New(client.Config{RememberServers: true})
			require.NoError(t, err)
			defer sdk.Close()
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			answer, err := sdk.Cluster().WhoAmI(ctx, &musterv1.WhoAmIRequest{})
			require.NoError(t, err)
			return answer.GetName()
		},
		"Python": func(t *testing.T) string {
			t.Setenv("PYTHONPATH", source)
			return printed(t, exec.Command(grpcPython(t), "-B", "-c", inPython))
		},
	}
	forEachArchive(t, agentArchives, func(t *testing.T, dir string) {
		a := openAgentArchive(t, dir)
		a.startWithoutFirstServer()
		a.asRoot("state", "save", a.path("now.state")) // "access list" omits guest after its date
		require.Regexp(t, `(?m)^\{"access":\{"name":"guest"`, a.asRoot("state", "inspect", a.path("now.state"), "-o", "json"))
		for name, ask := range whoAmI {
			t.Run(name, func(t *testing.T) {
				config := filepath.Join(t.TempDir(), "config") // a copy, since a client may rewrite the files
				require.NoError(t, os.CopyFS(config, os.DirFS(a.path("config"))))
				t.Setenv("XDG_CONFIG_HOME", config)
				require.Equal(t, "ann", ask(t))
				t.Setenv("MUSTER_SERVERS", archivedAddresses[0])
				t.Setenv("MUSTER_TOKEN_FILE", a.path("ci.token"))
				require.Equal(t, "ci", ask(t))
			})
		}
	})
}
