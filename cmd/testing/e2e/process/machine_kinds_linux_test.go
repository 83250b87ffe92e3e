package process

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/opencontainers/cgroups"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/sys/proc"
	"muster/cmd/testing/need"
)

// These tests show agents the kernel's files of other machines.

// seeing returns the words that run a command with made-up files. Those are named by their full
// paths, and replace whatever the machine has at some mount points.
func seeing(t *testing.T, files map[string]string, mountPoints ...string) []string {
	need.Command(t, "run it as root, with the right to create namespaces", "unshare", "--mount", "ls", mountPoints[0])
	root, script := t.TempDir(), ""
	for path, text := range files {
		require.NoError(t, os.MkdirAll(filepath.Dir(root+path), 0o755))
		require.NoError(t, os.WriteFile(root+path, []byte(text+"\n"), 0o644))
	}
	for _, path := range mountPoints {
		script += fmt.Sprintf("mount --bind %s%s %[2]s && ", root, path)
	}
	return []string{"unshare", "--mount", "sh", "-c", script + `exec "$@"`, "sh"}
}

func TestHost_OffersNoGPUMemoryAsRAM(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	const nodes, gib = "/sys/devices/system/node", 1 << 20
	files := map[string]string{
		"/proc/meminfo": fmt.Sprintf("MemTotal: %d kB", (480+96+20+128)*gib),
		"/proc/driver/nvidia/gpus/0009:01:00.0/numa_status": "Node:      1\nStatus:    online",

		nodes + "/online":                "0-3",
		nodes + "/has_generic_initiator": "0,2",
		nodes + "/node0/cpulist":         proc.OwnCPUs().String(),
		"/sys/fs/cgroup/no-limit":        "",
	}
	// The nodes have the RAM, a GPU, a MIG instance, and CXL memory.
	for node, size := range []int{480, 96, 20, 128} {
		files[fmt.Sprintf("%s/node%d/meminfo", nodes, node)] = fmt.Sprintf("Node %d MemTotal:   %d kB", node, size*gib)
	}
	c := OneServer(t, patientLease...)
	agent := &Program{prefix: seeing(t, files, nodes, "/proc/meminfo", "/proc/driver", "/sys/fs/cgroup")}
	agent.init(t, "a")
	agent.start([]string{"host", "--servers", c.Addresses(), "--state-dir", t.TempDir(), "--advertise", "127.0.0.1", "--cgroups", "off"})
	c.joined(agent)
	const offeredMiB = (480 + 128) * 1024 * 19 / 20 // less the reserve
	require.Contains(t, c.must("hosts", "-o", "json"), fmt.Sprintf(`"memoryBytes": "%d"`, uint64(offeredMiB)<<20))
}

// pinningHost starts an agent that may pin, behind a prefix. Its test must not be parallel, since
// the agents of other tests would take the CPUs of this machine.
func (c cage) pinningHost(t *testing.T, p *batchPool, name string, prefix []string, flags ...string) *Program {
	agent := c.startBehind(t, prefix, append([]string{
		"host", "--servers", p.Addresses(), "--machine", name, "--state-dir", t.TempDir(), "--cgroups", "delegated",
		"--cpus", fmt.Sprint(runtime.NumCPU()), "--slots", "4", "--advertise", "127.0.0.1", "--grace", "1s",
	}, flags...)...)
	p.joined(agent)
	return agent
}

func TestPinning_NotToSlowCores(t *testing.T) {
	need.RealTime(t)
	cage := newCage(t)
	needFreeCPUs(t)
	p := batchPoolOn(t, OneServer(t, patientLease...), 0)
	u := p.user(t)
	own := proc.OwnCPUs()
	for name, c := range map[string]struct {
		file, ofFirst, ofOthers string
		hasAtom, pins           bool
	}{
		"arm":   {file: "cpu_capacity", ofFirst: "718", ofOthers: "1024"},
		"intel": {file: "cpu_capacity", ofFirst: "1024", ofOthers: "1024", hasAtom: true},
		"amd":   {file: "cpufreq/cpuinfo_max_freq", ofFirst: "3300000", ofOthers: "5100000"},
		"boost": {file: "cpufreq/cpuinfo_max_freq", ofFirst: "4600000", ofOthers: "4800000", pins: true},
	} {
		files := map[string]string{}
		for _, cpu := range own {
			files[fmt.Sprintf("/sys/devices/system/cpu/cpu%d/%s", cpu, c.file)] = c.ofOthers
		}
		files[fmt.Sprintf("/sys/devices/system/cpu/cpu%d/%s", own[0], c.file)] = c.ofFirst
		if c.hasAtom {
			files["/sys/devices/cpu_atom/cpus"] = fmt.Sprint(own[0])
		}
		agent := cage.pinningHost(t, p, name, seeing(t, files, "/sys/devices"))
		u.sh("muster submit --wait --cpus 1 --hosts " + name + " -- sh -c '" + allowedCPUs + " >seen'")
		want := own
		if c.pins {
			want = proc.ParseCPUs(u.read("seen"))
			require.Len(t, want, 1, name)
		}
		require.Equal(t, want.String()+"\n", u.read("seen"), name)
		agent.Stop()
	}
}

func TestPinning_MpirunStaysOnTheCPUsOfItsJob(t *testing.T) {
	need.RealTime(t)
	need.Command(t, "install openmpi-bin", "mpirun.openmpi", "--version")
	requireMpirunStays(t, "mpirun.openmpi")
}

func TestPinning_MpirunOfOpenMPI5Stays(t *testing.T) {
	requireMpirunStays(t, need.Conda(t, "ompi5")+"/bin/mpirun")
}

func requireMpirunStays(t *testing.T, mpirun string) {
	cage := newCage(t)
	needFreeCPUs(t)
	p := batchPoolOn(t, OneServer(t, patientLease...), 0)
	u := p.user(t)
	u.allowOpenMPI()
	cage.pinningHost(t, p, "a", nil)
	u.write("allowed", "#!/bin/sh\n"+allowedCPUs)
	// Open MPI 5 starts its daemon with srun, which must pass on PATH.
	u.write("both", "#!/bin/sh\nunset SLURM_EXPORT_ENV; ./allowed >of-job; "+mpirun+" --allow-run-as-root -np 1 ./allowed >of-process")
	// Open MPI begins with the first CPU, which this job takes.
	u.sh("muster submit --name neighbour --cpus 1 -- sh -c './allowed >of-neighbour; exec sleep 1000'")
	ofNeighbour := u.awaitText("of-neighbour", "\n")
	for _, command := range []string{
		"sbatch --wait -n1 -o out --wrap ./both", "srun -n1 --export=NONE ./both", "muster submit --wait --cpus 1 -- ./both",
	} {
		u.sh("rm -f of-job of-process; " + command)
		require.Regexp(t, `^\d+\n$`, u.read("of-job"), command)
		require.NotEqual(t, ofNeighbour, u.read("of-job"), command)
		require.Equal(t, u.read("of-job"), u.read("of-process"), command)
	}
	const show = "printenv OMPI_MCA_hwloc_base_binding_policy PRTE_MCA_hwloc_default_binding_policy"
	if !cgroups.IsCgroup2UnifiedMode() { // a job in a cpuset gets no defaults
		require.Equal(t, "core\nnone", u.sh("OMPI_MCA_hwloc_base_binding_policy=core srun "+show))
	}
	cage.pinningHost(t, p, "off", nil, "--pin-cpus=false")
	require.Empty(t, u.sh("srun -w off sh -c '"+show+"; true'"))
	u.sh("muster cancel neighbour; muster wait neighbour; true")
}

func TestSrun_NotesAnIgnoredCPUBinding(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	u := batchPoolOn(t, OneServer(t, patientLease...), 1).user(t)
	for command, isNoted := range map[string]bool{
		"srun -n2 --cpu-bind=map_cpu:1,0":               true,
		"SLURM_CPU_BIND=mask_cpu:0x3 srun":              true,
		"salloc srun --cpu_bind=quiet,cores":            true,
		"srun --pty srun --cpu-bind=verbose":            true,
		"srun --cpu-bind=quiet,NONE":                    false,
		"srun --cpu-bind=q":                             false,
		"SLURM_CPU_BIND=sockets srun --cpu-bind=no -n1": false,
	} {
		w := startWindow(t, u.Cluster, func(cmd *exec.Cmd) {
			cmd.Path, cmd.Args = "/bin/sh", []string{"sh", "-c", command + " true 2>&1; echo exit $?"}
			cmd.Dir, cmd.Env = u.dir, u.env
		})
		w.shows("exit 0")
		require.Equal(t, isNoted, strings.Contains(w.shown.String(), "have no effect: --cpu-bind"), "%s: %s", command, &w.shown)
	}
}
