package process

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/fakegpu"
	"muster/cmd/testing/need"
)

// bootingHost is an agent whose /dev has the nodes of as many GPUs as the test gives it.
type bootingHost struct {
	*Program
	c   *Cluster
	dev string
}

func newBootingHost(t *testing.T, c *Cluster, gpus *fakegpu.Machine, nodes int, flags ...string) bootingHost {
	const enter = `cd "$0" && touch null urandom && mkdir -p shm && mount --bind /dev/null null && mount --bind /dev/urandom urandom &&
mount --bind /dev/shm shm && mount --no-canonicalize --rbind . /dev && cd / && exec "$@"`
	dev, err := os.MkdirTemp("/tmp", "muster-dev-") // t.TempDir may lie below /dev
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dev) })
	prefix := []string{"unshare", "--mount", "sh", "-c", enter, dev, "env", "-u", "CUDA_VISIBLE_DEVICES", gpus.Path()}
	need.Command(t, "run it as root, without NVIDIA's driver", slices.Concat(prefix, []string{"test", "!", "-e", "/proc/driver/nvidia"})...)
	h := bootingHost{&Program{prefix: prefix}, c, dev}
	h.setNodes(nodes)
	h.init(t, "gpu01")
	host := []string{"host", "--servers", c.Addresses(), "--machine", "gpu01", "--state-dir", t.TempDir()}
	h.start(slices.Concat(host, []string{"--kernel-log", gpus.Log, "--gpu-poll", "100ms"}, flags))
	t.Cleanup(func() { h.Stop() })
	c.joined(h.Program)
	return h
}

func (h bootingHost) setNodes(count int) {
	old, _ := filepath.Glob(filepath.Join(h.dev, "nvidia*"))
	for _, node := range old[min(count, len(old)):] {
		require.NoError(h.c.t, os.Remove(node))
	}
	for gpu := len(old); gpu < count; gpu++ {
		require.NoError(h.c.t, os.WriteFile(fmt.Sprintf("%s/nvidia%d", h.dev, gpu), nil, 0o666))
	}
}

// reboot stops the agent, and starts it again with the nodes of some GPUs.
func (h bootingHost) reboot(nodes int) {
	require.Zero(h.c.t, h.Stop())
	h.setNodes(nodes)
	h.Again()
	h.c.joined(h.Program)
}

func (c *Cluster) awaitNoAlarmOfGPUs() {
	c.t.Helper()
	c.Eventually("the end of the alarm", func() bool {
		code, out, _ := c.Muster("status")
		return code == 0 && !strings.Contains(out, "fewer GPUs")
	})
	require.NotContains(c.t, c.must("hosts"), "fewer GPUs")
}

func TestLateGPUs_AreOfferedAndMissingOnesRaiseAnAlarm(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--lease", "10s")
	h := newBootingHost(t, c, fakegpu.New(t, 4), 4)
	c.shows(`0/4 +0/4 +gpu=H100`, "hosts")

	h.reboot(0)
	c.shows(`host gpu01 has fewer GPUs than before: it offers 0 of 4`, "status")
	c.succeeds("submit", "--name", "cpu", "--gpus", "0", "--", "sh", "-c", "echo began; exec sleep 600")
	c.shows(`began`, "logs", "cpu")
	c.succeeds("submit", "--name", "train", "--procs", "4", "--gpus", "1", "--on", "gpu=H100", "--", "printenv", "CUDA_VISIBLE_DEVICES")
	c.succeeds("submit", "--name", "unasked", "--", "printenv", "CUDA_VISIBLE_DEVICES")
	c.shows(`GPUs that the job would get have not appeared yet`, "explain", "unasked")
	batch := c.must("sbatch", "--parsable", "--gres", "gpu:4", "--output", "/dev/null", "--wrap", "true")
	h.setNodes(4)
	require.Equal(t, []string{"0,1,2,3"}, printedGPUs(c, "train"))
	require.Regexp(t, `^\d$`, printedGPUs(c, "unasked")[0])
	c.succeeds("wait", batch, "--timeout", "1m")
	c.awaitNoAlarmOfGPUs()
	require.Regexp(t, `Status: +Live`, c.must("world", "get", "cpu"))
	require.Equal(t, 1, strings.Count(c.must("logs", "cpu"), "began"))

	// The alarm outlasts a leader and another reboot, until an operator accepts the loss.
	h.reboot(3)
	c.succeeds("cluster", "transfer-leader")
	h.reboot(3)
	c.shows(`it offers 3 of 4`, "status")
	c.shows(`has fewer GPUs than before: 3 of 4`, "hosts")
	c.succeeds("uncordon", "gpu01")
	c.awaitNoAlarmOfGPUs()
	h.reboot(3)
	c.awaitNoAlarmOfGPUs()
	c.RequireConverged()
}

// The cluster may place a job in the last moment of the agent that lacks the GPUs.
func TestLateGPUs_GoToAJobThatWasPlacedWithoutThem(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--lease", "10s")
	h := newBootingHost(t, c, fakegpu.New(t, 4), 4, "--slots", "4")
	h.reboot(0)
	c.shows(`it offers 0 of 4`, "status")

	h.Signal(syscall.SIGSTOP)
	c.succeeds("submit", "--name", "unasked", "--procs", "2", "--", "printenv", "CUDA_VISIBLE_DEVICES")
	c.shows(`Status: +Starting`, "world", "get", "unasked")
	h.Kill()
	h.setNodes(4)
	h.Again()

	require.Regexp(t, `^\d,\d$`, strings.Join(printedGPUs(c, "unasked"), " "))
	c.RequireConverged()
}

func TestLateGPUs_OfAList(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, "--lease", "10s")
	h := newBootingHost(t, c, fakegpu.New(t, 4), 4, "--devices", "1-3")
	h.reboot(2)
	c.shows(`it offers 1 of 3`, "status")
	h.setNodes(4)
	c.succeeds("submit", "--name", "train", "--procs", "3", "--gpus", "1", "--", "printenv", "CUDA_VISIBLE_DEVICES")
	require.Equal(t, []string{"1,2,3"}, printedGPUs(c, "train"))
	c.awaitNoAlarmOfGPUs()

	// Without any node, the agent cannot tell which devices it lacks.
	h.reboot(0)
	c.shows(`closed to new ranks: nodes of the driver are missing`, "hosts")
	c.succeeds("submit", "--name", "next", "--gpus", "1", "--", "test", "-e", "/dev/nvidia3")
	h.setNodes(4)
	c.succeeds("wait", "next", "--timeout", "1m")
}

func TestFabric_ClosesTheGPUsUntilItIsReady(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c, gpus, dir := New(t, "--lease", "10s"), fakegpu.New(t, 2), t.TempDir()
	setFabric := func(state, status string) {
		for gpu := range gpus.Devices {
			gpus.Set(gpu, "fabric.status", status)
			gpus.Set(gpu, "fabric.state", state)
		}
	}
	setFabric("In Progress", "N/A")

	// The job waits when the host joins. It has no restart, and fails if it starts too early.
	c.succeeds("submit", "--name", "train", "--gpus", "1", "--cwd", dir, "--", "test", "-e", "ready")
	r := newGPURig(c, gpus)
	r.awaitOut(0, 1)

	// The next agent knows the GPUs already, but nvidia-smi is slow to tell their state.
	setFabric("Completed", "Success")
	c.succeeds("cancel", "train", "--wait")
	r.awaitOut()
	require.Zero(t, r.agent.Stop())
	setFabric("In Progress", "N/A")
	gpus.Before("sleep 1")
	c.succeeds("again", "train")
	r.agent.Again()
	r.awaitOut(0, 1)
	gpus.Before("")
	c.shows(`closed to new ranks: the NVSwitch fabric is not ready.*nvidia-fabricmanager`, "hosts")
	c.succeeds("submit", "--wait", "--gpus", "0", "--", "true")
	c.shows(`Status: +Pending`, "world", "get", "train")

	touch(t, dir, "ready")
	setFabric("Completed", "Success")
	c.succeeds("wait", "train", "--timeout", "1m")
	r.awaitOut()

	// A running job is left alone.
	r.hang("running")
	r.runs("running.1.0")
	gpus.Set(1, "fabric.status", "Insufficient Resources")
	r.awaitOut(0, 1)
	require.Regexp(t, `Status: +Live`, c.must("world", "get", "running"))
	c.succeeds("cancel", "running", "--wait")
	c.RequireConverged()
}
