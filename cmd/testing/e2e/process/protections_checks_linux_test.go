package process

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/container"
	"muster/cmd/testing/need"
)

// These are the checks of TestProtections. Each runs one job to its end.

const (
	// Programs that must not count as hung outlast this limit by three seconds. With `submit`,
	// the action needs a policy: --requeue is that of sbatch, under which a hang ends the job.
	endsHangs = "--hang-after 4s --on-hang restart"
	// reportsOnce lasts until the agent has read the report.
	reportsOnce    = `echo 1 >$MUSTER_PROGRESS; sleep 1`
	allNodesReport = "srun sh -c '" + reportsOnce + "'"
	staysIdle      = "exec sleep 600"
)

// The program goes on reporting after another rank, or a step on all nodes, has reported and ended.
// With mpirun, the other rank only holds its place.
func (c *protectionCell) endedTasksDoNotHang() {
	others := `if [ "$RANK" = 1 ]; then ` + reportsOnce + "; exit; fi"
	if c.kind.command.isSlurm {
		others = allNodesReport + " || exit"
	}
	c.start(protectedJob{
		flags: endsHangs, submit: "--requeue --procs 2", slurm: "-N2",
		script:  others + "\nexec LAUNCHER PROGRAM",
		program: `for step in $(seq 2 15); do echo $step >$MUSTER_PROGRESS; sleep 0.5; done`,
	})
	c.endsAs("COMPLETED")
}

func (c *protectionCell) scriptDoesNotHangAfterStep() {
	c.start(protectedJob{
		flags: endsHangs, program: reportsOnce,
		script: allNodesReport + " && LAUNCHER PROGRAM && sleep 7",
	})
	c.endsAs("COMPLETED")
}

func (c *protectionCell) outputNamesHang() {
	c.start(protectedJob{
		flags: "--hang-after 1s --on-hang restart", submit: "--requeue",
		program: reportsOnce + ";" + staysIdle,
	})
	c.endsAs("FAILED")
	c.outputNames("no progress")
}

func (c *protectionCell) outputNamesCancel() {
	c.start(protectedJob{program: staysIdle})
	c.must("cancel", c.id, "--reason", "the rack moves")
	c.endsAs("CANCELLED")
	c.outputNames("the rack moves")
}

func (c *protectionCell) outputNamesTimeLimit() {
	c.start(protectedJob{submit: "--time 10m", slurm: "--time 10", program: staysIdle})
	c.must("world", "update", c.world, "--time", "1s")
	c.endsAs("TIMEOUT")
	c.outputNames("time limit")
}

func (c *protectionCell) outputNamesMemory() {
	need.Command(c.t, "run it as root, in a control group whose children can limit memory",
		"sh", "-c", `echo "$0" | grep -q '  enforced'`, c.must("hosts"))
	c.start(protectedJob{
		// mpirun may exit before another host reports the kill, which then counts as the cause only
		// within the grace. This is the default, which the servers of tests have shortened.
		flags:  "--grace 30s",
		submit: "--memory 96M", slurm: "--mem 96M",
		program: "dd if=/dev/zero of=/dev/null bs=300M count=1",
	})
	c.endsAs("OUT_OF_MEMORY")
	c.outputNames("out of memory")
}

func (c *protectionCell) secretsAreMasked() {
	errorFile := "err" + c.kind.fileSuffix
	c.requireMasked(protectedJob{submit: "--error-file " + errorFile, slurm: "--error " + errorFile}, "out", "err")
	require.Contains(c.t, c.must("logs", c.world), "whole ***")
}

func (c *protectionCell) secretsAreMaskedInStepFiles() {
	// srun writes a file that all tasks share, and a node writes that of a single task.
	c.requireMasked(protectedJob{script: "LAUNCHER -o shared -e own%t PROGRAM"}, "shared", "own")
}

// requireMasked runs a program that prints a secret to both streams: whole, in two writes, and as
// its last bytes. The arguments are the prefixes of the files that get these streams.
func (c *protectionCell) requireMasked(job protectedJob, stdout, stderr string) {
	secret := "open-" + rand.Text()
	c.env = append(c.env, "KEY="+secret)
	job.flags = "--secret-env KEY"
	job.program = `leak() { printf "whole $KEY\nsplit ${KEY%-*}"; sleep 0.05; printf "%s\nlast $KEY" "-${KEY#*-}"; }
leak; leak >&2`
	c.start(job)
	c.endsAs("COMPLETED")
	const masked = "whole ***\nsplit ***\nlast ***"
	require.Contains(c.t, c.files(stdout), masked)
	require.Contains(c.t, c.files(stderr), masked)

	places := []string{c.dir}
	for _, host := range c.pool.hosts {
		places = append(places, filepath.Join(string(host.stateDir), "logs"), host.log)
	}
	require.Empty(c.t, filesWith(c.t, []byte(secret), places...))
}

// A user's signal, the warning before the time limit and the reason of a stop all pass the agent.
func (c *protectionCell) signalsArriveOnFullDisk() {
	disk := c.smallDisk()
	c.useOwnHosts(disk)
	warning, scancel := "B:USR1@300", "scancel --batch"
	if c.kind.isStep() {
		warning, scancel = "USR1@300", "scancel"
	}
	c.start(protectedJob{
		submit: "--time 1h --warn USR1@300s", slurm: "--time 60 --signal " + warning,
		program: `trap 'echo warned' USR1; trap 'echo signalled' USR2; echo listens; while :; do sleep 0.2; done`,
	})
	c.outputShows("listens")
	c.wait(c.t, 0, c.world, "live")
	fill(c.t, disk, 0)
	c.sh(scancel + " --signal USR2 " + c.id)
	c.outputShows("signalled")
	c.must("world", "update", c.world, "--time", "301s")
	c.outputShows("warned")
	c.must("cancel", c.id, "--reason", "the disk is full")
	c.endsAs("CANCELLED")
	c.outputNames("the disk is full")
}

func (c *protectionCell) uploadKeepsOutputWithUser() {
	job := protectedJob{flags: "--upload .", program: "echo the result"}
	if !c.kind.command.isSlurm {
		job.output = "$CELL/out" // a relative --log-file is meant to begin in the rank's directory
	}
	c.start(job)
	c.endsAs("COMPLETED")
	c.outputShows("the result")
	if c.kind.command.isSlurm {
		require.Equal(c.t, c.dir, filepath.Dir(c.outputOfScontrol("the result")))
	}
}

// All hosts see this machine's files. So the job waits for another until its directory is gone.
func (c *protectionCell) scontrolNamesRealOutput() {
	first := c.sh("mkdir laptop && touch laptop/code && sbatch --parsable -C shared -o /dev/null --wrap 'while [ -e laptop ]; do sleep 0.1; done'")
	c.submit(protectedJob{from: "laptop", flags: "--upload .", slurm: "--dependency afterok:" + first, program: "echo the result"})
	c.sh("rm -r laptop")
	c.endsAs("COMPLETED")
	c.outputOfScontrol("the result")
}

// outputOfScontrol returns the path that scontrol names for the output. That file must have a text.
func (c *protectionCell) outputOfScontrol(text string) (path string) {
	record := c.sh("scontrol show job " + c.id)
	match := regexp.MustCompile(`StdOut=(\S+)`).FindStringSubmatch(record)
	require.NotNil(c.t, match, record)
	output, err := os.ReadFile(match[1])
	require.NoError(c.t, err)
	require.Contains(c.t, string(output), text)
	return match[1]
}

// The program goes on, and the log of its rank has what the file lacks.
func (c *protectionCell) failedWriteIsReported() {
	disk := c.smallDisk()
	fill(c.t, disk, 0)
	c.start(protectedJob{output: filepath.Join(disk, "out"), program: "echo the result"})
	c.endsAs("COMPLETED")
	require.Contains(c.t, c.must("logs", c.world), "the result")
	c.shows("could not write .*no space left on device", "explain", c.world)
}

func (c *protectionCell) failedWriteOfStepIsReported() {
	c.start(protectedJob{script: "LAUNCHER PROGRAM >/dev/full", program: "echo the result"})
	c.endsAs("FAILED")
	c.outputShows("srun: .*no space left on device")
}

// A batch job needs only its pass for that. Other jobs need a credential of their owner.
func (c *protectionCell) selfCancelIsFinal() {
	c.logIn("owner-" + strings.ToLower(rand.Text()))
	cancel := "scancel $SLURM_JOB_ID"
	if !c.kind.command.isSlurm {
		c.sh("umask 077; echo $MUSTER_TOKEN >token")
		const muster = "$(command -v muster || echo " + container.MusterPath + ")"
		cancel = "MUSTER_TOKEN=$(cat $CELL/token) " + muster + " cancel $MUSTER_WORLD"
	}
	c.start(protectedJob{flags: "--max-restarts 2 --backoff 0s", submit: "--restart all", program: cancel + ";" + staysIdle})
	c.endsAs("CANCELLED")
	require.Equal(c.t, c.world+"\n", c.read("runs"), "it runs once")
	c.outputNames("cancel")
}
