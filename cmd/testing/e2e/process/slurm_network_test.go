package process

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Slurm's clients use fixed ports such as 29500, listen on all interfaces, and compare the names of
// nodes with their host's name. So their tests call isolate, and no route leads out. Each host then
// gets a name of its own, which resolves to loopback.

// namedNetwork prepares the namespaces of isolate. Open MPI 5 uses no loopback interface, so there
// is one more.
const namedNetwork = `echo "127.0.0.1 localhost v1 v2 v3 $(hostname)" >` + isolatedDir + `/hosts
mount --bind ` + isolatedDir + `/hosts /etc/hosts
ip link set lo up
ip link add wire type veth peer name end
ip address add 10.9.9.1/24 dev wire
ip link set wire up
ip link set end up`

// clientPatience allows for several processes that import torch on a busy machine.
const clientPatience = 3 * time.Minute

// namedPool starts servers and the hosts v1 and v2, for an isolated test.
func namedPool(t *testing.T, startServers func(testing.TB, ...string) *Cluster) *batchPool {
	t.Helper()
	require.NotEmpty(t, os.Getenv(isolatedVariable), "the test would change the network of the machine")
	out, err := exec.Command("sh", "-ec", namedNetwork).CombinedOutput()
	require.NoError(t, err, "%s", out)

	c := startServers(t, "--lease", "10s")
	c.patience = clientPatience
	p := batchPoolOn(t, c, 0)
	p.addNamedHost(t, "v1")
	p.addNamedHost(t, "v2")
	return p
}

// addNamedHost starts an agent on a host with its own name, and waits until it has joined. Its
// programs end with the namespaces.
func (p *batchPool) addNamedHost(t *testing.T, name string) {
	t.Helper()
	agent := &Program{prefix: []string{"unshare", "--uts", "sh", "-c", `hostname "$0" && exec "$@"`, name}}
	agent.init(t, name)
	dir := t.TempDir()
	agent.start([]string{
		"host", "--servers", p.Addresses(), "--state-dir", dir, "--advertise", "127.0.0.1",
		"--cpus", "16", "--memory", "16G", "--devices", "0-3", "--label", "partition=all", "--cgroups", "off", "--gpu-poll", "0",
	})
	p.hosts[name] = &batchHost{Program: agent, stateDir: hostDir(dir)}
	p.joined(agent)
}

// powerOff ends all processes of a host of addNamedHost. It first freezes them, so that none can
// report the end of another. It misses those of an earlier agent.
func (p *batchPool) powerOff(t *testing.T, name string) {
	t.Helper()
	hostOf := func(pid int) string {
		namespace, _ := os.Readlink(fmt.Sprintf("/proc/%d/ns/uts", pid)) // the process may have ended
		return namespace
	}
	agent := p.hosts[name]
	host := hostOf(agent.run.PID())
	require.NotEmpty(t, host)
	entries, err := os.ReadDir("/proc")
	require.NoError(t, err)
	for _, signal := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGKILL} {
		for _, entry := range entries {
			if pid, err := strconv.Atoi(entry.Name()); err == nil && hostOf(pid) == host {
				_ = syscall.Kill(pid, signal)
			}
		}
	}
	agent.Ended()
}

// clientUser returns a user who has activated an environment of conda, and whose directory has the
// files of testdata/slurm_clients.
func (p *batchPool) clientUser(t *testing.T, conda string) *batchUser {
	t.Helper()
	u := p.user(t)
	u.limit = clientPatience
	u.env = append(u.env, "PATH="+p.bin+":"+filepath.Join(conda, "bin")+":"+os.Getenv("PATH"), "OMP_NUM_THREADS=1")
	require.NoError(t, os.CopyFS(u.dir, os.DirFS("testdata/slurm_clients")))
	t.Cleanup(func() {
		if t.Failed() {
			logs, _ := exec.Command("find", u.dir, "-regex", `.*\(out\|err\)`, "-exec", "tail", "-vn60", "{}", "+").Output()
			t.Logf("%s", logs)
		}
	})
	return u
}
