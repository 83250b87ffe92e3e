package process

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

const (
	// ownDev makes a /dev with three GPUs, which are really zero, full and random.
	ownDev = `cd /dev/shm && mount -t tmpfs dev /dev && mkdir /dev/shm && mount --no-canonicalize --bind . /dev/shm && cd / &&
for node in null:3 urandom:9 nvidia0:5 nvidia1:7 nvidia2:8; do mknod -m 666 /dev/${node%:*} c 1 ${node#*:} || exit; done`
	// probeGPUs prints the list of a rank, and the nodes that it can open.
	probeGPUs = `echo "[$CUDA_VISIBLE_DEVICES]" $(for n in 0 1 2; do head -c0 /dev/nvidia$n 2>/dev/null && echo $n; done).`
)

func TestFence_APlaceOpensOnlyItsGPUs(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	need.Command(t, "run it as root, with cgroup 1 and without NVIDIA's driver", "unshare", "--mount", "sh", "-c",
		"test -w /sys/fs/cgroup/devices/tasks -a ! -e /proc/driver/nvidia && "+ownDev)
	c := New(t)
	agent := &Program{prefix: []string{"unshare", "--mount", "sh", "-c", ownDev + ` && exec "$@"`, "sh"}}
	agent.init(t, "a")
	host := []string{"host", "--servers", c.Addresses(), "--machine", "a", "--state-dir", t.TempDir(), "--slots", "8"}
	agent.start(host)
	t.Cleanup(func() { agent.Stop() })
	c.joined(agent)
	job := func(gpus string) string {
		return c.must("submit", "--wait", "--gpus", gpus, "--", "sh", "-c", probeGPUs)
	}
	inside := func(rank string) string {
		c.awaitExec(rank)
		return strings.TrimSpace(c.must("exec", rank, "--", "sh", "-c", probeGPUs))
	}

	// Short jobs pass their groups on.
	for range 2 {
		require.Contains(t, job("3"), "[0,1,2] 0 1 2.")
		require.Contains(t, job("0"), "[] .")
	}
	c.must("world", "create", "first", "--procs", "1", "--gpus", "1", "--", "sleep", "600")
	require.Equal(t, "[0] 0.", inside("first/0"))

	t.Run("standby", func(t *testing.T) {
		needPython(t)
		w := newStandbyWorld(t, c, "warm", map[string]string{
			"site-packages/lib.py": "", "main.py": "import lib, time\ntime.sleep(600)\n",
		}).create("--gpus 1 -- python main.py")
		w.parked(0, "lib")
		c.must("world", "restart", "warm", "--all")
		w.eventually(` warm +`, "ps", "warm")
		require.Equal(t, "[0] 1.", inside("warm/0"))
		c.must("world", "stop", "warm", "--wait")
	})

	c.create(t, "split", 2, "sleep 600", "--gpus", "1", "--procs-per-host", "1")
	require.Equal(t, "[0] 1 2.", inside("split/0"))
	require.Equal(t, "[1] 1 2.", inside("split/1"))
	c.must("world", "stop", "split", "--wait")

	c.create(t, "pair", 2, "sleep 600", "--devices", "1")
	require.Equal(t, "[0] 1 2.", inside("pair/0"))
	require.Equal(t, "[1] 1 2.", inside("pair/1"))

	// The next agent cannot fence. It keeps the ranks in their fences, and starts no others.
	agent.Kill()
	agent.start(slices.Concat(host, []string{"--devices", "0,1,2,unknown"}))
	c.joined(agent)
	require.Equal(t, "[1] 1 2.", inside("pair/1"))
	c.must("submit", "--gpus", "0", "--", "true")
	c.Eventually("the refusal", func() bool { return strings.Contains(c.must("hosts"), "device unknown has no known node") })

	c.must("world", "stop", "first", "--wait")
	c.must("world", "stop", "pair", "--wait")
	agent.Stop()
	agent.start(slices.Concat(host, []string{"--fence-gpus=false"}))
	c.joined(agent)
	require.Contains(t, job("1"), "] 0 1 2.", "the upgrade step")
}

func TestFence_IsRefusedWhereItCannotWork(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	for text, flag := range map[string]string{"requires cgroups": "--cgroups=off", "cannot fence the GPUs": "--devices=unknown"} {
		code, _, errs := c.Muster("host", "--state-dir", t.TempDir(), "--fence-gpus", flag)
		require.NotZero(t, code)
		require.Contains(t, errs, text)
	}
}
