package process

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/fakegpu"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
)

// gpuRig is a cluster whose host gpu01 has stand-ins for GPUs.
type gpuRig struct {
	*Cluster
	gpus  *fakegpu.Machine
	agent *Program
	dir   string // of the programs
}

func startOnGPUs(t testing.TB, gpus *fakegpu.Machine, args ...string) *Program {
	p := &Program{prefix: []string{"env", "-u", "CUDA_DEVICE_ORDER", gpus.Path(), "CUDA_VISIBLE_DEVICES=" + strings.Join(gpus.Devices, ",")}}
	p.init(t, args[0])
	p.start(args)
	return p
}

func newGPURig(c *Cluster, gpus *fakegpu.Machine, flags ...string) gpuRig {
	r := gpuRig{Cluster: c, gpus: gpus, dir: c.t.TempDir()}
	args := []string{"host", "--servers", c.Addresses(), "--machine", "gpu01", "--state-dir", c.t.TempDir()}
	r.agent = startOnGPUs(c.t, gpus, slices.Concat(args, gpus.Flags(), flags)...)
	c.joined(r.agent)
	return r
}

// hang starts ranks with one GPU each, which never exit by themselves.
func (r gpuRig) hang(world string, flags ...string) {
	const script = `IFS=,; set -- $CUDA_VISIBLE_DEVICES; shift $LOCAL_RANK
		echo $1 $$ $CUDA_DEVICE_ORDER >$MUSTER_WORLD.$MUSTER_ATTEMPT.$RANK; exec sleep 1000`
	r.succeeds(slices.Concat([]string{"submit", "--name", world, "--gpus", "1", "--cwd", r.dir}, flags, []string{"--", "sh", "-c", script})...)
}

// runs waits for a rank of hang, which is named WORLD.ATTEMPT.RANK.
func (r gpuRig) runs(name string) (gpu, pid int) {
	r.t.Helper()
	r.Eventually(name+" to run", func() bool {
		_, err := fmt.Sscanf(strings.Join(readWords(r.dir, name), " "), "%d %d PCI_BUS_ID", &gpu, &pid)
		return err == nil
	})
	return gpu, pid
}

// awaitOut waits until exactly these GPUs are out.
func (r gpuRig) awaitOut(want ...int) {
	r.t.Helper()
	r.Eventually(fmt.Sprint("GPUs out: ", want), func() bool {
		answer, _ := r.client.Cluster().Hosts(r.t.Context(), &musterv1.HostsRequest{})
		var out []string
		for _, host := range answer.GetHosts() {
			for _, g := range host.Gpus {
				if g.WhyOut != "" {
					out = append(out, g.Gpu.Device)
				}
			}
		}
		slices.Sort(out)
		return len(answer.GetHosts()) == 1 && fmt.Sprint(out) == fmt.Sprint(want)
	})
}

func (r gpuRig) restartAgent() {
	r.agent.Kill()
	r.agent.Again()
	r.joined(r.agent)
}

func TestGPUFault_AJobOutlivesIt(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	r := newGPURig(New(t), fakegpu.New(t, 4))
	r.hang("neighbour", "--restart", "all")
	_, neighbour := r.runs("neighbour.1.0")
	r.hang("train", "--procs", "2", "--restart", "all", "--max-restarts", "1", "--backoff", "10ms", "--on", "gpu=H100")
	failed, _ := r.runs("train.1.1")
	r.gpus.Xid(failed, 48)
	r.shows(fmt.Sprintf(`GPU %d of gpu01 has a memory error \(Xid 48\)`, failed), "explain", "train")

	// The job still has its one restart, and Xid 13 uses it.
	for _, attempt := range []string{"train.2", "train.3"} {
		other, _ := r.runs(attempt + ".0")
		gpu, pid := r.runs(attempt + ".1")
		require.NotContains(t, []int{gpu, other}, failed)
		r.gpus.Xid(gpu, 13)
		require.NoError(t, syscall.Kill(pid, syscall.SIGUSR1))
	}
	r.shows("(?s)Failed.*Xid 13", "explain", "train")
	r.awaitOut(failed)

	file := filepath.Join(r.dir, "saved")
	r.succeeds("state", "save", file)
	leader := r.Leader()
	leader.Kill()
	r.awaitOut(failed)
	leader.Start()
	r.restartAgent()
	r.awaitOut(failed)
	r.hang("next", "--procs", "3")
	r.shows("Pending", "world", "get", "next")
	r.succeeds("uncordon", "gpu01", "--gpu", fmt.Sprint(failed))
	r.runs("next.1.2")

	// An event for a new record shows that the next agent has passed the old ones.
	r.restartAgent()
	r.gpus.Xid(failed, 251)
	r.Eventually("an event", func() bool { return strings.Contains(r.history("next"), "Xid 251") })
	r.awaitOut()
	r.succeeds("state", "restore", file, "--yes")
	r.awaitOut() // The file has the fault, but it has been cleared since.
	require.True(t, alive(neighbour))
	require.NoFileExists(t, filepath.Join(r.dir, "neighbour.2.0"))
}

func TestGPUFault_ANewClusterLearnsItFromTheHost(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	gpus, state := fakegpu.New(t, 2), t.TempDir()
	first := newGPURig(OneServer(t), gpus, "--state-dir", state)
	gpus.Xid(1, 48)
	first.Eventually("the fault on the disk", func() bool {
		text, _ := os.ReadFile(filepath.Join(state, "gpus"))
		return strings.Contains(string(text), `"Xid":48`)
	})
	require.Zero(t, first.agent.Stop())
	newGPURig(OneServer(t), gpus, "--state-dir", state).awaitOut(1)
}

func TestGPUFault_PollsAndChecks(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	gpus := fakegpu.New(t, 3)
	sick := filepath.Join(gpus.Dir, "sick")
	r := newGPURig(OneServer(t), gpus, "--avoid-busy-gpus", "--check", "! test -e "+sick, "--check-every", "100ms")
	gpus.Set(0, "gpu_recovery_action", "Reset")
	end := gpus.Occupy(1, 1<<23, "/opt/note\x1bbook")
	r.awaitOut(0, 1)
	r.shows(`note\?book \(pid 8388608\)`, "hosts")
	touch(t, gpus.Dir, "sick")
	r.shows("check failed", "hosts")
	gpus.Set(0, "gpu_recovery_action", "None")
	r.logs(r.agent, "until the check passes")
	end()
	r.awaitOut(0)
	require.NoError(t, os.Remove(sick))
	r.hang("train", "--procs", "3")
	r.runs("train.1.2")
	gpus.Remove(2)
	r.shows("GPUs 0,1 are closed to new ranks.*GPU 2 is out", "hosts")
}

func TestGPUFault_AFloodWhileTheToolHangs(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	r := newGPURig(OneServer(t), fakegpu.New(t, 2))
	r.hang("train", "--restart", "all")
	gpu, _ := r.runs("train.1.0")
	tools := t.TempDir()
	r.gpus.Before("echo $$ >" + tools + "/pid; exec sleep 1000")
	tool := pids(t, r.Cluster, tools, 1)
	applied := func() uint64 { return r.Status().GetNodes()[0].GetAppliedIndex() }
	before := applied()
	for range 10_000 {
		r.gpus.Xid(gpu, 13)
	}
	r.gpus.Xid(9, 79)
	r.gpus.Xid(gpu, 48)
	r.runs("train.2.0")
	r.awaitOut(gpu)
	require.Less(t, applied()-before, uint64(500))
	require.Less(t, strings.Count(r.agent.Log(), "\n"), 50)
	require.Zero(t, r.agent.Stop())
	requireGone(t, r.Cluster, tool)
}

func TestGPUFault_OneProgramCannotTakeAllOut(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	r := newGPURig(OneServer(t), fakegpu.New(t, 4))
	r.hang("train", "--restart", "all", "--max-restarts", "1", "--backoff", "10ms")
	for attempt := 1; attempt <= 4; attempt++ {
		gpu, _ := r.runs(fmt.Sprintf("train.%d.0", attempt))
		r.gpus.Xid(gpu, 119)
	}
	r.shows("(?s)Failed.*its own fault", "explain", "train")
	r.awaitOut()
}

func TestGPUFault_UnderRun(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for xid, code := range map[int]int{79: 93, 13: 7} {
		gpus := fakegpu.New(t, 2)
		gpus.Xid(0, 79) // before the job
		script := fmt.Sprintf(`echo '4,9,9,-;NVRM: Xid (PCI:%s): %d, details' >>%s; exit 7`, fakegpu.Address(1), xid, gpus.Log)
		run := startOnGPUs(t, gpus, "run", "--kernel-log", gpus.Log, "--", "sh", "-c", script)
		require.Equal(t, code, run.Ended(), run.Log())
		require.Regexp(t, fmt.Sprintf(`GPU 1 of .*\(Xid %d\)`, xid), run.Log())
	}
}

func TestGPUFault_BadFlags(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for flags, want := range map[string]string{
		"--kernel-log /": "no regular file", "--kernel-log /no/such": "no such file", "--gpu-poll 1ms": "at least",
		"--check-every 1m": "needs --check",
	} {
		code, _, errs := muster(t, "127.0.0.1:1", append([]string{"host", "--state-dir", t.TempDir()}, strings.Fields(flags)...))
		require.Equal(t, 2, code, errs)
		require.Contains(t, errs, want)
	}
}

// BenchmarkGPUFault measures the time from an Xid in the log until the last of four ranks has
// written a file in its next attempt. The cluster has three servers.
func BenchmarkGPUFault(b *testing.B) {
	r := newGPURig(NewIn(b, DiskDir(b)), fakegpu.New(b, 8), "--gpu-poll", "30s")
	var times []time.Duration
	for b.Loop() {
		world := fmt.Sprint("train", len(times))
		r.hang(world, "--procs", "4", "--restart", "all")
		r.succeeds("world", "wait", world, "--for", "live")
		gpu, _ := r.runs(world + ".1.0")
		began, took := time.Now(), time.Duration(0)
		r.gpus.Xid(gpu, 48)
		for rank := range 4 {
			name := fmt.Sprint(world, ".2.", rank)
			r.runs(name)
			info, err := os.Stat(filepath.Join(r.dir, name))
			require.NoError(b, err)
			took = max(took, info.ModTime().Sub(began))
		}
		times = append(times, took)
		r.succeeds("cancel", world, "--wait")
		r.succeeds("uncordon", "gpu01", "--gpu", fmt.Sprint(gpu))
	}
	slices.Sort(times)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(times[len(times)/2].Seconds()*1000, "median-ms")
	b.ReportMetric(slices.Max(times).Seconds()*1000, "worst-ms")
}
