package process

import (
	"fmt"
	"os"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/imagetest"
	"muster/cmd/testing/need"
)

// allowedCPUs is a command that prints the CPUs on which it may run.
const allowedCPUs = `awk "/^Cpus_allowed_list/ {print \$2}" /proc/self/status`

func needFreeCPUs(t *testing.T) {
	if quota, _ := os.ReadFile("/sys/fs/cgroup/cpu.max"); runtime.NumCPU() < 2 || regexp.MustCompile(`^\d`).Match(quota) {
		t.Skip("run it with two CPUs or more, and without a quota")
	}
}

// TestPinning is not parallel, since the agents of other tests would take the CPUs of this machine.
func TestPinning(t *testing.T) {
	need.RealTime(t)
	needPython(t)
	cage := newCage(t)
	needFreeCPUs(t)
	cpus := runtime.NumCPU()
	p := batchPoolOn(t, OneServer(t, patientLease...), 0)
	u := p.user(t)
	all := u.sh(allowedCPUs)
	host := func(name string, flags ...string) *Program {
		agent := cage.start(t, append([]string{"host", "--servers", p.Addresses(), "--machine", name, "--state-dir", t.TempDir(),
			"--user", ownUser, "--cgroups", "delegated", "--cpus", fmt.Sprint(cpus), "--slots", "4", "--advertise", "127.0.0.1", "--grace", "1s"}, flags...)...)
		p.joined(agent)
		return agent
	}
	a := host("a")
	host("b")
	off := host("off", "--pin-cpus=false")
	more := host("more", "--cpus", fmt.Sprint(cpus+1))
	run := func(flags string) string {
		return u.sh("muster submit --wait " + flags + " -- sh -c '" + allowedCPUs + " >seen' >/dev/null 2>&1; cat seen")
	}

	for _, flags := range []string{"--hosts a", "--hosts a --cpus 1.5", "--hosts off --cpus 1", "--hosts more --cpus 1"} {
		require.Equal(t, all, run(flags), flags)
	}
	// With the race detector, four agents would leave too little of the cage's memory for the ranks.
	off.Stop()
	more.Stop()

	u.sbatch("--wait -w a -c 1 -o out", "#!/bin/sh\nnproc; srun nproc")
	require.Equal(t, "1\n1\n", u.read("out"))
	u.write("allowed", "#!/bin/sh\n"+allowedCPUs)
	u.sbatch("--wait -w a -n 2 -o out -e err", "#!/bin/sh\nnproc; srun --cpu-bind=none nproc | uniq; srun ./allowed | sort -u | grep -cx '[0-9]*'")
	require.Equal(t, "2\n2\n2\n", u.read("out"), "each task has one CPU of the two, unless it asks for all")

	u.sh("muster submit --name first --hosts a --cpus 1 -- sh -c '" + allowedCPUs + " >first; exec sleep 1000'")
	first := strings.TrimSpace(u.awaitText("first", "\n"))
	require.Regexp(t, `^\d+$`, first)
	a.Kill()
	other := run("--hosts b --cpus 1")
	require.Regexp(t, `^\d+$`, other)
	require.NotEqual(t, first, other, "the keeper protects the CPU while its agent is down")
	require.Equal(t, all, run(fmt.Sprint("--hosts b --cpus ", cpus)), "too few are free")
	a.Again()
	p.joined(a)
	require.Equal(t, other, run("--hosts a --cpus 1"))
	require.Equal(t, first, u.sh("muster exec first/0 -- ./allowed"))
	u.sh("muster cancel first; muster wait first; true")
	require.Equal(t, first, run("--hosts b --cpus 1"))

	w := newStandbyWorld(t, p.Cluster, "warm", map[string]string{"main.py": importsLibrary, "site-packages/library.py": ""})
	w.create("--standby --hosts a --cpus 1 -- " + need.DebianPython + " main.py")
	w.restartsWarm(1, "library")
	require.Regexp(t, `Cpus_allowed_list:\s+\d+\n`, string(fileOfProcess(w.pid(2), "status")))
	u.sh("muster cancel warm; muster wait warm; true")

	u.must("team", "set", "vision", "--default-memory-per-cpu", "40M")
	u.logIn("ann")
	_, _, errs := u.try("muster submit --wait --hosts a -- sh -c '" + allocates + "'")
	require.Regexp(t, `the limit is 40 MiB \(your team's default\).*raise --memory`, errs)
	u.try("sbatch --wait -w a -o out --wrap '" + allocates + "'")
	require.Regexp(t, `the limit is 40 MiB \(your team's default\).*raise --mem\b`, u.read("out"))
}

func TestPinning_InAnImage(t *testing.T) {
	need.RealTime(t)
	need.Containers(t)
	cage := newCage(t)
	needFreeCPUs(t)
	c := OneServer(t, patientLease...)
	agent := cage.start(t, "host", "--servers", c.Addresses(), "--machine", "a", "--state-dir", t.TempDir(),
		"--cgroups", "delegated", "--cpus", fmt.Sprint(runtime.NumCPU()), "--advertise", "127.0.0.1", "--grace", "1s")
	defer agent.Stop() // It unmounts its images.
	c.joined(agent)
	image := imagetest.OCIArchive(t, imagetest.Busybox(t, "pinned"))
	c.must("submit", "--name", "pinned", "--wait", "--cpus", "1", "--image", image, "--", "sh", "-c", "cat /proc/self/status")
	require.Regexp(t, `Cpus_allowed_list:\s+\d+\n`, c.must("logs", "pinned/0"))
}

func TestLab_DefaultsMaintenanceAndReports(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newBatchPool(t, 2, patientLease...)
	admin, u := p.user(t), p.user(t)
	hosts := "'" + batchHostPrefix + "[1-2]'"
	require.Regexp(t, `MEMORY-PER-CPU\nvision .* 3 +500M(iB)? +100M`,
		admin.sh("muster team set vision --default-cpus-per-gpu 3 --default-memory-per-gpu 500M --default-memory-per-cpu 100M"))
	u.logIn("ann")

	const variables = `echo $SLURM_CPUS_ON_NODE $SLURM_CPUS_PER_GPU/$SLURM_MEM_PER_GPU/$SLURM_MEM_PER_CPU/$SLURM_MEM_PER_NODE`
	for options, want := range map[string]string{
		"--gres gpu:2": "6 3/500//", "--gres gpu:2 -c 4 --mem 70": "4 ///70", "-c 2": "2 //100/", "--mem 0": "1 ///",
	} {
		u.sbatch("--wait -o out "+options, "#!/bin/sh\n"+variables+"\nsrun sh -c '"+variables+"'")
		require.Equal(t, want+"\n"+want+"\n", u.read("out"), options)
	}
	require.Equal(t, "3 3/500//", u.sh("srun -G 1 sh -c '"+variables+"'"))
	require.Equal(t, "3 3/500//", u.sh("salloc -G 1 srun sh -c '"+variables+"'"))
	require.Regexp(t, `CPUs per rank: +3 \(the team's default\)\nMemory per rank: +500M`, u.sh("muster submit --dry-run -- true"))
	admin.sh("muster team set vision --default-cpus-per-gpu 5 --default-memory-per-gpu none")
	require.Contains(t, u.sh("! sbatch --gres gpu:4 --wrap true 2>&1"), "your team's default of 5 for each GPU needs 20")

	id := u.sbatch("--wait -G 1", "#!/bin/sh\nsleep 1")
	require.Regexp(t, `(?s)State: COMPLETED \(exit code 0\).*Cores: 5\n.*CPU Efficiency: [\d.]+% of.*Memory Efficiency: [\d.]+% of 500.00 MB\nGPUs: 1\n`,
		u.sh("seff "+id))
	require.Contains(t, u.sh("muster usage --since 2d --until $(date -u -d tomorrow +%F)"), "ann")
	require.Contains(t, u.sh("muster usage --until $(date -u -d yesterday +%F)"), "No usage is recorded from")

	require.Contains(t, admin.sh("! muster cordon "+batchHostPrefix+"1,nowhere 2>&1"), "no host was changed")
	require.Equal(t, 2, strings.Count(admin.sh("muster drain "+hosts+" --by 48h --backfill"), "takes only jobs that end before its drain"))
	table := admin.sh("muster hosts")
	require.Equal(t, 2, strings.Count(table, "backfill, drain in"))
	require.Equal(t, 1, strings.Count(table, "--cgroups off"), table)
	long := u.sbatch("-t 3-0", "#!/bin/sh\ntrue")
	u.sbatch("--wait -t 5 -N 2", "#!/bin/sh\ntrue")
	const reason = `it would still run when maintenance begins on 2 hosts, by \d{4}-\d\d-\d\d \d\d:\d\d UTC`
	for _, command := range []string{"muster queue", "muster jobs", "muster explain " + long} {
		require.Regexp(t, reason, u.sh(command), command)
	}
	require.Regexp(t, `ann still has 1 job, .*: job-`+long, admin.sh("muster access revoke ann"))
	require.Contains(t, admin.sh("muster uncordon "+hosts+" -o json"), `"host": "`+batchHostPrefix+`2"`)
	admin.sh("muster release " + long + "; muster wait " + long)

	require.Contains(t, admin.sh("muster access add bob --role user --team vison 2>&1"), "team vison is new")
	require.NotContains(t, admin.sh("muster access add cat --role user --team vision 2>&1"), "is new")
	require.Contains(t, admin.sh("! muster submit --mail-type END -- true 2>&1"), "this cluster does not send email")
	require.Regexp(t, `^Submitted batch job \d+$`, admin.sh("sbatch --mail-type END --wrap true 2>&1"))
}
