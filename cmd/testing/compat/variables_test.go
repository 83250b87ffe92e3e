package compat

import (
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// varying are the variables whose values differ from run to run.
var varying = []string{
	"MASTER_PORT", "MUSTER_GENERATION", "MUSTER_INCARNATION", "MUSTER_NUMBER", "MUSTER_PROC_ID", "MUSTER_PROGRESS", "MUSTER_RUN",
	"MUSTER_SERVERS", "MUSTER_TEXT", "MUSTER_TOKEN", "TORCHELASTIC_ERROR_FILE", "MUSTER_PREEMPTED", "MUSTER_SUBMIT_DIR",
	"MUSTER_UPLOAD_DIR", "PMI_FD", "JAX_COORDINATOR_ADDRESS", "OMPI_MCA_orte_default_hostfile", "PRTE_MCA_prte_default_hostfile",
	"OMPI_MCA_plm_rsh_agent", "PRTE_MCA_plm_ssh_agent", "TMPDIR",
}

// unpromised are the variables that a shell sets, and one that the manual calls internal.
var unpromised = []string{"PWD", "OLDPWD", "SHLVL", "_", "MUSTER_CHOSEN"}

func observeVariables(t *testing.T, p product, _ []string) surface {
	found, c := surface{}, startCluster(t, p, 1, "")
	open := startCluster(t, p, 1, "--insecure")
	addVariablesSet(found, c)
	addVariablesOfShell(found, c)
	addVariablesOfBatchJobs(found, c)
	addVariablesOfSlurmCommands(found, c)
	addVariablesOfSteps(found, c)
	addVariablesOfImages(found, c)
	addVariablesOfGPUHost(found, c)
	addVariablesOfClients(found, c, open)
	addVariablesOfMachines(found, c)
	addVariablesOfSDK(found, open, p.program(t, "member"))
	return found
}

// addVariablesSet adds the environment of programs that Muster starts.
func addVariablesSet(found surface, c *site) {
	add := func(receiver, file string) {
		for _, line := range lines(c.read(file)) {
			name, _, _ := strings.Cut(line, "=")
			isInheritedTemp := line == "TMPDIR="+os.TempDir()
			switch {
			case slices.Contains(varying, name) && !isInheritedTemp:
				found.add("%s gets %s", receiver, name)
			case !slices.Contains(c.env, line) && !slices.Contains(unpromised, name):
				found.add("%s gets %s", receiver, line)
			}
		}
	}
	// For the last of six ranks on two hosts, numbers with different meanings differ.
	c.startHost("a")
	c.startHost("b")
	created := c.must("world create job -o json --procs 6 --procs-per-host 3 --devices 1 --restart all --max-restarts 7",
		"--cwd", c.home, "--", "sh", "-c", "env >rank-$RANK")
	c.must("world wait job --for completed")
	add("rank 5 of 2x3", "rank-5")

	c.with("MUSTER_SERVERS=").must("run -n 2 --world local -- sh -c", "env >local-$RANK")
	add("rank 1 of muster run -n 2", "local-1")

	const task = `SLURM_JOB_ID=11 SLURM_STEP_ID=0 SLURM_JOB_NODELIST=localhost SLURM_STEP_NODELIST=localhost SLURMD_NODENAME=localhost
		SLURM_PROCID=0 SLURM_LOCALID=0 SLURM_NODEID=0 SLURM_GTIDS=0 SLURM_NTASKS=1 SLURM_NPROCS=1 SLURM_STEP_NUM_TASKS=1
		SLURM_TASKS_PER_NODE=1 SLURM_STEP_TASKS_PER_NODE=1 SLURM_STEP_NUM_NODES=1 MUSTER_SERVERS=`
	c.with(strings.Fields(task)...).must("run -n 3 -- sh -c", "env | grep ^SLURM_ >slurm-$RANK")
	add("rank 2 of muster run -n 3 under Slurm", "slurm-2")

	c.write("code/job.yaml", "{upload: ., roles: {actor: {replicas: 3}}}")
	for _, job := range []struct{ receiver, name, flags, last string }{
		{"replica 2 of 3 with an upload", "roles", "-f code/job.yaml", "2.0"},
		{"task 7 of 5,7", "array", "--array 5,7", "7.0"},
		{"rank 5 of 2x3 with --gpus, --jax and --mpi", "jax", "--procs 6 --procs-per-host 3 --gpus 1 --jax --mpi", ".5"},
		{"rank 0 with --mpirun and --cpus 2", "mpirun", "--procs 2 --procs-per-host 2 --mpirun --cpus 2", ".0"},
		{"the only rank with --no-torchrun", "workers", "--no-torchrun", ".0"},
	} {
		// Without --gpus, a rank gets the GPU of whichever slot is free.
		script := `test $0 = jax || unset CUDA_VISIBLE_DEVICES HIP_VISIBLE_DEVICES; env >"$HOME/$0$MUSTER_REPLICA.${RANK:-0}"`
		c.with("OF_SUBMITTER=yes").must("submit --wait --name "+job.name+" "+job.flags+" -- sh -c", script, job.name)
		add(job.receiver, job.name+job.last)
	}

	c.must("submit --name idle --gpus 3 -f", c.write("idle.yaml", "command: sleep 600"))
	c.must("job wait idle --for live")
	c.write("beside", c.must("exec idle-main-0 -- env"))
	add("muster exec", "beside")
	if c.with("MUSTER_JOB=idle").run("address main").code == 0 {
		found.add("muster reads MUSTER_JOB")
	}
	if strings.Contains(c.with("TERM=vt52").run("exec idle-main-0 -t -- printenv TERM").out, "vt52") {
		found.add("muster reads TERM")
	}

	watch := c.start("watch", "watch job --kind world-status --from", field(c.t, created, "number"),
		"--exec", `env >next; if grep -qi =completed next; then mv next event; fi`)
	eventually(func() bool { return c.read("event") != "" || watch.Ended() })
	add("watch --exec", "event")
}

// addVariablesOfClients gives a new user the servers and a credential in nothing but variables.
func addVariablesOfClients(found surface, c, open *site) {
	stranger := func() user { return newUser(c.t, product{binary: c.binary}) }
	reads := func(servers *site, name, value string) {
		if stranger().with(name+"="+value).run("world list --servers", servers.addresses[0]).code == 0 {
			found.add("muster reads %s", name)
		}
	}
	token := strings.TrimSpace(c.must("access add program --role reader --lasting"))
	reads(c, "MUSTER_TOKEN", token)
	reads(c, "MUSTER_TOKEN_FILE", c.write("token", token))
	reads(c, "MUSTER_SECRET", strings.TrimSpace(c.read("muster/secret")))
	reads(c, "MUSTER_SECRET_FILE", c.path("muster/secret"))
	reads(c, "XDG_STATE_HOME", c.home)
	reads(open, "MUSTER_INSECURE", "1")
	stranger().with("XDG_CONFIG_HOME="+c.path("config")).must("login", c.write("invitation", c.must("access add ann --role reader")))
	reads(c, "XDG_CONFIG_HOME", c.path("config"))
	if strings.Contains(c.run("status -o json").out, c.addresses[0]) {
		found.add("muster reads MUSTER_SERVERS")
	}
}

// addVariablesOfMachines adds what CUDA, systemd and Slurm give to Muster.
func addVariablesOfMachines(found surface, c *site) {
	readsIf := func(effect bool, names ...string) {
		for _, name := range names {
			if effect {
				found.add("muster reads %s", name)
			}
		}
	}
	dir, err := os.MkdirTemp("", "notify") // the path of a socket must be short
	require.NoError(c.t, err)
	defer os.RemoveAll(dir)
	socket := filepath.Join(dir, "socket")
	systemd, err := net.ListenPacket("unixgram", socket)
	require.NoError(c.t, err)
	defer systemd.Close()
	notified := func(text string) bool {
		require.NoError(c.t, systemd.SetReadDeadline(time.Now().Add(patience)))
		for message := make([]byte, 4096); ; {
			n, _, err := systemd.ReadFrom(message)
			if err != nil || strings.Contains(string(message[:n]), text) {
				return err == nil
			}
		}
	}
	agent := c.with("CUDA_VISIBLE_DEVICES=GPU-7", "NOTIFY_SOCKET="+socket, "WATCHDOG_USEC=400000").
		start("gpu", "host --machine gpu --advertise 127.0.0.1 --state-dir", c.path("gpu"))
	readsIf(notified("READY=1"), "NOTIFY_SOCKET")
	readsIf(notified("WATCHDOG=1"), "WATCHDOG_USEC")
	c.await("hosts gpu")
	readsIf(strings.Contains(c.must("hosts gpu -o json"), "GPU-7"), "CUDA_VISIBLE_DEVICES")
	stop(agent)
	refused := c.with("MUSTER_CGROUPS=made-up").run("host --machine refused --state-dir", c.path("refused"))
	readsIf(refused.code == usageError, "MUSTER_CGROUPS")
	// Either way this agent ends before it touches the socket of the machine, since it has no user.
	offersNoLogins := func(value string) bool {
		r := c.with("MUSTER_NO_UNIX_LOGIN=" + value).run("host --login-node --user made-up")
		return strings.Contains(r.errs, "MUSTER_NO_UNIX_LOGIN")
	}
	readsIf(offersNoLogins("1") && !offersNoLogins(""), "MUSTER_NO_UNIX_LOGIN")
	nvidia, _ := filepath.Glob("/dev/nvidia[0-9]*") // with these, Muster rightly ignores AMD's variables
	for _, name := range []string{"HIP_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES"} {
		readsIf(len(nvidia) > 0 || c.with("MUSTER_SERVERS=", name+"=0,1").run("run --gpus 2 -- true").code == 0, name)
	}

	slurm := c.with("MUSTER_SERVERS=", "SLURM_JOB_ID=11", "SLURM_STEP_ID=22", "SLURM_RESTART_COUNT=33")
	for _, list := range []string{"SLURM_JOB_NODELIST", "SLURM_STEP_NODELIST"} {
		out := slurm.with(list+"=localhost", "SLURMD_NODENAME=localhost").run("run -- printenv MUSTER_WORLD").out
		readsIf(strings.Contains(out, "job-11"), list, "SLURM_JOB_ID")
		readsIf(strings.Contains(out, "-step22"), "SLURM_STEP_ID")
		readsIf(strings.Contains(out, "-restart33"), "SLURM_RESTART_COUNT")
	}
	nested := slurm.with("SLURM_JOB_NODELIST=localhost", "SLURMD_NODENAME=localhost", "MUSTER_RUN=outer")
	world := func(u user) string { return u.run("run -- printenv MUSTER_WORLD").out }
	readsIf(!strings.Contains(world(nested), "job-11"), "MUSTER_RUN")
	readsIf(strings.Contains(world(nested.with("SLURM_TASK_PID=1")), "job-11"), "SLURM_TASK_PID")
	spanning := slurm.with("SLURM_JOB_NODELIST=127.0.0.1", "SLURM_STEP_NODELIST=localhost", "SLURMD_NODENAME=localhost", "SLURM_HET_SIZE=2")
	readsIf(strings.Contains(world(spanning), "-step22"), "SLURM_HET_SIZE")
	second := c.with("SLURM_JOB_ID=11", "SLURM_JOB_NODELIST=a,b", "SLURM_LOCALID=1")
	readsIf(second.run("run --advertise 127.0.0.1 --start-timeout 1s -- true").code == usageError, "SLURM_LOCALID")
}

// addVariablesOfSDK runs a Go program that has nothing but variables. The command line shares its
// code for credentials.
func addVariablesOfSDK(found surface, c *site, member string) {
	generation := field(c.t, c.must("world create sdk --procs 3 -o json"), "generation")
	program := c.with("MUSTER_WORLD=sdk", "MUSTER_GENERATION="+generation)
	program.binary = member
	if program.with("RANK=2").run("").out == "sdk/2\n" {
		for _, name := range []string{"MUSTER_SERVERS", "MUSTER_WORLD", "RANK"} {
			found.add("the Go SDK reads %s", name)
		}
	}
	if r := program.with("RANK=1", "MUSTER_GENERATION=text").run(""); strings.Contains(r.errs, "MUSTER_GENERATION") {
		found.add("the Go SDK reads MUSTER_GENERATION")
	}
	if program.with("MUSTER_PREEMPTED="+c.write("notice", "")).run("").out == "preempted\n" {
		found.add("the Go SDK reads MUSTER_PREEMPTED")
	}
	// Only the pass in MUSTER_TOKEN lets a program claim the rank that a host has started.
	c.startHost("a")
	c.must("world create hosted --procs 1 --cwd", c.home, "--", "sh", "-c", `MUSTER_PROGRESS=progress "$0" >joined`, member)
	c.must("world wait hosted --for ended")
	if c.read("joined") == "hosted/0\n" {
		found.add("the Go SDK reads MUSTER_TOKEN")
	}
	if c.read("progress") == "7\n" {
		found.add("the Go SDK reads MUSTER_PROGRESS")
	}
}
