package process

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/stretchr/testify/require"
)

// These are the parts of TestProtections for salloc and for a srun without a job. job.sh runs on
// the caller's side, and the output file has what the caller prints. $CELL has two more files:
//
//	caller   the process id of salloc or srun
//	code     its exit code

var (
	bySalloc   = byCaller("salloc", "salloc $OPTIONS sh job.sh")
	byLoneSrun = byCaller("srun", "sh job.sh")
)

// byCaller runs a line in the background. That line or the launcher must use $OPTIONS.
func byCaller(caller, line string) submitCommand {
	return submitCommand{isSlurm: true, caller: caller, line: func(c *protectionCell, job protectedJob) string {
		return fmt.Sprintf(`export OPTIONS="--job-name cell$$ --constraint %s %s %s"
{ %s & echo $! >caller; wait $!; echo $? >code; } >%s 2>&1 &
until squeue -h -t all -n cell$$ -o %%i | grep .; do sleep 0.2; done`, c.hostLabel, c.kind.options, job.slurm, line, job.output)
	}}
}

// startOnOwnHosts starts an idle program. Another host could take over, if the job ran again.
func (c *protectionCell) startOnOwnHosts() (hosts map[string]*batchHost, used string) {
	hosts = c.useOwnHosts(c.t.TempDir())
	c.start(protectedJob{program: "echo $SLURMD_NODENAME >$CELL/host;" + staysIdle})
	return hosts, strings.TrimSpace(c.awaitText("host", "\n"))
}

// endsForGood waits for the end of the job and of its caller, which must fail.
func (c *protectionCell) endsForGood(state string) {
	c.t.Helper()
	c.endsAs(state)
	require.NotEqual(c.t, "0\n", c.awaitText("code", "\n"))
	require.Equal(c.t, c.world+"\n", c.read("runs"), "it runs once")
}

func (c *protectionCell) lostHostIsFinal() {
	onlyInLongRuns(c)
	hosts, used := c.startOnOwnHosts()
	hosts[used].Kill()
	c.Muster("wait", c.id, "--timeout", "3m") // the servers first wait for the host to come back
	c.endsForGood("NODE_FAIL")
	c.outputShows("has been revoked")
	hosts[used].Again() // it ends what the killed agent has left
	c.shows(`(?m)^`+regexp.QuoteMeta(used)+` +alive `, "hosts")
}

func (c *protectionCell) drainIsFinal() {
	_, used := c.startOnOwnHosts()
	c.must("drain", used, "--yes")
	c.endsForGood("CANCELLED")
	c.outputNames("drain")
}

func (c *protectionCell) keepsRoomFromUrgentJob() {
	onlyInLongRuns(c)
	_, used := c.startOnOwnHosts()
	urgent := c.sh("muster submit --priority 9 --whole-hosts --hosts " + used + " -- true")
	c.shows(urgent, "queue")
	require.NotContains(c.t, c.must("world", "get", c.world, "-o", "json"), `"preemptible": true`)
	c.sh("srun --jobid " + c.id + " true && scancel " + c.id)
	c.endsForGood("CANCELLED")
	c.must("wait", urgent)
}

func (c *protectionCell) noRequestRepeatsIt() {
	c.start(protectedJob{program: staysIdle})
	c.sh("! scontrol requeue " + c.id)
	c.must("world", "restart", c.world, "--all")
	c.endsForGood("CANCELLED")
	require.Contains(c.t, c.sh("! muster again "+c.id+" 2>&1"), "call "+c.kind.command.caller+" again")
}

func (c *protectionCell) endsWithKilledCaller() {
	onlyInLongRuns(c)
	c.start(protectedJob{program: "echo $$ >$CELL/task;" + staysIdle})
	c.awaitText("task", "\n")
	c.sh("kill -KILL $(cat caller)")
	c.Muster("wait", c.id, "--timeout", "3m") // the servers first wait for the caller to come back
	c.endsForGood("CANCELLED")
	c.sh("! kill -0 $(cat task)")
	require.Contains(c.t, c.must("logs", c.world), "its caller has gone")
}
