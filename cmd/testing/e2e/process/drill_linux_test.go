package process

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/fakegpu"
	"muster/cmd/testing/need"
)

// These tests run deploy/drill.py. Its checks of GPUs and of the fence need no PyTorch.

const withoutTorch = " --python " + need.DebianPython + " "

// drillPool is a pool with made-up GPUs, and the command that drills it.
type drillPool struct {
	*batchPool
	command string
}

func newDrillPool(t *testing.T) drillPool {
	needPython(t)
	needLinker(t)
	script, err := filepath.Abs("../../../../deploy/drill.py")
	require.NoError(t, err)
	return drillPool{
		batchPool: batchPoolOn(t, OneServer(t, patientLease...), 0),
		command: need.DebianPython + " " + script + " --archive drill.tgz --backend gloo " +
			"--env GLOO_SOCKET_IFNAME=lo --env OMP_NUM_THREADS=1 --env LD_LIBRARY_PATH=" + fakegpu.CUDA(t) + " ",
	}
}

// host starts an agent, behind a prefix if there is one.
func (p drillPool) host(t *testing.T, name string, gpus int, flag string, prefix ...string) *fakegpu.Machine {
	machine := fakegpu.New(t, gpus)
	agent := &Program{prefix: slices.Concat(prefix, []string{"env", machine.Path()})}
	agent.init(t, name)
	host := []string{"host", "--servers", p.Addresses(), "--machine", name, "--state-dir", t.TempDir(), "--advertise", "127.0.0.1"}
	agent.start(slices.Concat(host, machine.Flags(), []string{"--gpu-poll", "2s", flag}))
	t.Cleanup(func() { agent.Stop() })
	p.joined(agent)
	p.shows(fakegpu.Address(gpus-1), "hosts", name, "-o", "json")
	return machine
}

// drill requires an exit code and lines of output, and that no job stays. It returns a user in
// whose directory the archive is unpacked.
func (p drillPool) drill(t *testing.T, flags string, wantCode int, lines ...string) *batchUser {
	t.Helper()
	u := p.user(t)
	u.limit = 20 * time.Minute
	u.env = append(u.env, "OF_THE_CALLER=planted-in-the-shell")
	code, out, errs := u.try(p.command + flags)
	t.Log("\n", out, errs)
	require.Empty(t, errs)
	require.Equal(t, wantCode, code)
	for _, line := range lines {
		require.Regexp(t, "(?m)^"+line, out)
	}
	require.Equal(t, strings.Count(out, "\nFAIL"), strings.Count(out, ". Remedy: "))
	require.NotContains(t, u.must("hosts", "-o", "json"), `"world": "drill-`)
	u.sh("tar -xf drill.tgz --strip-components 1")
	return u
}

// drillFault returns the flags that plant a fault of testdata/drill in the ranks.
func drillFault(t *testing.T, fault string) string {
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, os.DirFS("testdata/drill")))
	return " --env PYTHONPATH=" + dir + " --env FAULT=" + fault
}

func TestDrill_TakesOnlyFreeGPUsAndKeepsNoSecret(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newDrillPool(t)
	p.host(t, "a", 5, "--cgroups=off").Before(`[ "$1" != topo ] || exec printf 'GPU0\tPIX\n\nLegend:\n'`)
	p.host(t, "b", 2, "--cgroups=off").Occupy(0, 1, "planted-outsider")
	p.must("cordon", "a", "--gpu", "2")
	p.user(t).submit("planted-job", "--gpus 1 --hosts a --preemptible --priority -2000000 -- sleep 3600")
	p.shows("Live since", "explain", "planted-job")
	p.shows("planted-outsider", "hosts")

	secrets := " --env LICENCE=planted-in-a-flag --env NCCL_PROXY=http://ann:planted-in-a-url@localhost"
	u := p.drill(t, withoutTorch+"--only gpus"+secrets+drillFault(t, "leak"), 0, "Using 4 of 7 GPUs", "ok +gpus +a: 3 of 3 [^;]*; b: 1 of 1 ",
		`Topology of a:\n(  .*\n)+  nvidia-smi topo -m:\n  GPU0 +PIX\n1 passed`)
	all := u.sh("tar -xOf drill.tgz")
	require.NotContains(t, all, "planted-")
	require.Contains(t, all, "'MUSTER_TOKEN': '(hidden)'")
	require.NotRegexp(t, `'CUDA_VISIBLE_DEVICES': '[^']*[02]`, all)
	require.Contains(t, u.read("versions.json"), `"version": "v`)

	p.must("cordon", "b", "--gpu", "1")
	p.drill(t, withoutTorch+"--hosts b", 1, "0 passed, 0 failed, 7 skipped")
	require.Contains(t, p.must("explain", "planted-job"), "Live since")
	require.NotContains(t, p.history("planted-job"), "preempted")
}

func TestDrill_FaultsWithoutPyTorch(t *testing.T) {
	need.Long(t, "test-long")
	p := newDrillPool(t)
	p.host(t, "a", 2, "--cgroups=off")
	const gpus = withoutTorch + "--only gpus "
	p.drill(t, gpus+"--env FAKEGPU_SWAPS=1", 1, "FAIL +gpus +a: .* GPU 0 at 0000:1a:00.0, but has opened 0000:1b:00")
	p.drill(t, gpus+"--patience 5"+drillFault(t, "stuck"), 1, "FAIL +gpus +a: no answer")
	p.drill(t, "--only within-host --python '"+need.DebianPython+" -S'", 1, "FAIL +within-host .*No module named 'torch'.*built for GPUs")

	u := p.user(t)
	code, out, _ := u.try(p.command + gpus + drillFault(t, "stuck") + ` &
		until muster hosts -o json | grep -q '"world": "drill-'; do sleep 0.3; done; kill $!; wait $!`)
	require.Equal(t, 1, code)
	require.Contains(t, out, "Interrupted")
	require.NotContains(t, p.must("hosts", "-o", "json"), `"world": "drill-`)

	for flags, text := range map[string]string{"": "give --python", gpus: "File exists", gpus + "--hosts absent": "absent"} {
		code, _, errs := u.try(p.command + flags)
		require.NotZero(t, code)
		require.Contains(t, errs, text)
		require.NotContains(t, errs, "Traceback")
	}
}

func TestDrill_Fence(t *testing.T) {
	need.Long(t, "test-long")
	need.Command(t, "run it as root, with cgroup 1 and without NVIDIA's driver", "unshare", "--mount", "sh", "-c",
		"test -w /sys/fs/cgroup/devices/tasks -a ! -e /proc/driver/nvidia && "+ownDev)
	p := newDrillPool(t)
	machine := p.host(t, "a", 3, "--fence-gpus", "unshare", "--mount", "sh", "-c", ownDev+` && exec "$@"`, "sh")
	p.drill(t, withoutTorch+"--only gpus fence", 0, "2 passed")

	// The fence does not know a node that appears later. nvidia-smi runs in the agent's own /dev.
	machine.Before("test -e /dev/nvidia3 || mknod /dev/nvidia3 c 1 3; touch appeared")
	p.user(t).sh("until test -e " + machine.Dir + "/appeared; do sleep 0.1; done")
	p.drill(t, withoutTorch+"--only fence", 1, "FAIL +fence +a: .* can open /dev/nvidia0, /dev/nvidia3")
}

func TestDrill_WithPyTorch(t *testing.T) {
	need.Long(t, "test-long")
	need.Containers(t)
	conda := need.Conda(t, "torchnewest")
	p := newDrillPool(t)
	p.host(t, "a", 2, "--cgroups=off")
	p.host(t, "b", 1, "--cgroups=off")
	python := " --python " + conda + "/bin/python "
	image := fmt.Sprintf(" --image %s --mount /usr:ro --mount %s:ro --image-python %[2]s/bin/python ", imageOfLinksToUsr(t), conda)

	t.Run("sound", func(t *testing.T) {
		u := p.drill(t, python+image, 0, "skip +fence  ", `skip +fence \(image\)`, "9 passed, 0 failed, 2 skipped")
		require.Contains(t, u.sh("cat drill-hang-*/output.txt"), `"torch": "2.`)
		require.Regexp(t, `"memoryBytes": "\d{9}`, u.read("parked.json"), "a parked process has imported PyTorch")
		records := u.sh(need.DebianPython + " -m json.tool drill-hang-*/recorder-gloo-0.json")
		require.Equal(t, 102, strings.Count(records, `"gloo:all_reduce"`))
		require.Equal(t, 1, strings.Count(records, `"retired": false`))
	})

	wrapper := ` --python "sh -c 'exec \"\$@\"' sh ` + conda + `/bin/python" `
	for _, c := range []struct{ name, check, flags, text string }{
		{"no CUDA", "within-host", python + "--backend nccl", "not compiled with CUDA.*built for GPUs"},
		{"wrong sum", "within-host", image + drillFault(t, "sum"), "rank 0: .*the sum is not 3"},
		{"no network", "between-hosts", python + "--env GLOO_SOCKET_IFNAME=absent", "absent"},
		{"sockets", "between-hosts", python + image + drillFault(t, "tcp"), "uses sockets, but NET/IB without the image"},
		{"wrapper", "warm-restart", wrapper, "started cold"},
		{"no recorder", "hang", python + "--env TORCH_FR_BUFFER_SIZE=0", "not watched"},
		{"other hangs", "hang", python + drillFault(t, "hang"), `verdict is: rank 0 on \S+ never entered`},
		{"other is slow", "slow-rank", python + drillFault(t, "slow"), `verdict is: rank 0 on \S+ arrives last`},
	} {
		t.Run(c.name, func(t *testing.T) { p.drill(t, "--only "+c.check+c.flags, 1, "FAIL +"+c.check+" .*"+c.text) })
	}
}

// answersFabric returns commands with which nvidia-smi answers the drill's query, but not the
// agent's.
func answersFabric(command string) string {
	return `[ "$1" != --query-gpu=fabric.state,fabric.status ] || { ` + command + `; exit; }`
}

func TestDrill_ReportsTheFabric(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newDrillPool(t)
	p.host(t, "ready", 1, "--cgroups=off").Before(answersFabric("echo Completed, Success"))
	p.host(t, "pcie", 1, "--cgroups=off").Before(answersFabric("echo '[N/A], [N/A]'"))
	p.host(t, "old", 1, "--cgroups=off").Before(answersFabric(`echo 'Field "fabric.state" is not a valid field to query.'; false`))
	p.host(t, "late", 1, "--cgroups=off").Before(answersFabric("echo Completed, Success; echo In Progress, N/A"))
	p.host(t, "closed", 2, "--cgroups=off").Before("echo NVIDIA-SMI has failed; exit 9")
	p.shows("finds no driver", "hosts", "closed")
	p.drill(t, withoutTorch+"--only gpus", 1,
		`The GPUs of closed are closed: [^\n]*finds no driver`,
		`FAIL +gpus +late: the fabric is not ready: In Progress, N/A\. Remedy`,
		`Fabric of late: not ready \(In Progress, N/A\).*nvidia-fabricmanager`,
		`Fabric of old: not reported`, `Fabric of pcie: none`, `Fabric of ready: ready`)
}

func TestDrill_ReportsForcedMitigations(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	// Linux before 5.16 does this to each process with a seccomp filter. The numbers mean
	// PR_SET_SPECULATION_CTRL, PR_SPEC_STORE_BYPASS and PR_SPEC_FORCE_DISABLE.
	forced := []string{need.DebianPython, "-c",
		"import ctypes, os, sys; ctypes.CDLL(None).prctl(53, 0, 8, 0, 0); os.execvp(sys.argv[1], sys.argv[1:])"}
	const remedy = "install python3, and use a CPU and a kernel that mitigate Speculative Store Bypass only on request"
	need.Command(t, remedy, append([]string{"sh", "-c",
		`! grep -q '^Spec.* force ' /proc/self/status && "$@" grep -q 'thread force mitigated' /proc/self/status`, "sh"}, forced...)...)
	p := newDrillPool(t)
	p.host(t, "free", 1, "--cgroups=off")
	p.host(t, "slowed", 1, "--cgroups=off", forced...)
	p.drill(t, withoutTorch+"--only gpus", 0, "Mitigations forced on the jobs of free: none$",
		"Mitigations forced on the jobs of slowed: Speculation_Store_Bypass: thread force mitigated.*spec_store_bypass_disable=prctl")
}
