package compat

import (
	"context"
	"errors"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/local"
)

// observeExitCodes brings about each case that has an exit code.
func observeExitCodes(t *testing.T, p product, _ []string) surface {
	found, c := surface{}, startCluster(t, p, 1, "")
	exits := func(meaning, line string, more ...string) { found.add("%s: %d", meaning, c.run(line, more...).code) }
	nowhere := freeAddresses(t, 1)[0]

	c.must("state save before.state")
	exits("success", "world create idle --procs 1")
	exits("the cluster refuses a request", "world create idle --procs 2")
	exits("a world does not exist", "world get absent")
	exits("an unknown command", "absent")
	exits("an unknown flag", "status --absent")
	exits("a missing argument", "world get")
	exits("no server answers", "status --timeout 300ms --servers", nowhere)
	exits("health: the server responds", "health", c.addresses[0])
	exits("health: no server responds", "health", nowhere)
	exits("state diff: no differences", "state diff before.state before.state")
	exits("state diff: the states differ", "state diff before.state")
	exits("state verify: the file is damaged", "state verify", c.write("damaged.state", "damaged"))
	exits("server --check: the server would not start", "server --check --listen", c.addresses[0])
	exits("server accept-loss: the server runs", "server accept-loss --data-dir n1")
	exits("setup server: the peers are malformed", "setup server --dry-run --peers n1")
	exits("debug: no server answers", "debug --timeout 300ms --servers", nowhere)
	found.add("world wait: the time is over: %d", c.timesOut("world wait idle --for live"))
	c.must("world stop idle --wait")
	exits("world wait: the world has ended otherwise", "world wait idle --for completed")

	const run = "run --advertise 127.0.0.1 --grace 1s"
	exits("run: all ranks complete", run+" -- true")
	exits("run: a rank exits with 17", run+" -- sh -c", "exit 17")
	exits("run: a rank is killed by signal 9", run+" -- sh -c", "kill -9 $$")
	exits("run: the time limit is reached", run+" --time 1s -- sleep 600")
	job := func(world string) *local.Process {
		p := c.start(world, run, "--world", world, "--", "sleep", "600")
		c.await("world wait --for live", world)
		return p
	}
	interrupted := job("interrupted")
	require.NoError(t, interrupted.Signal(syscall.SIGINT))
	found.add("run: SIGINT: %d", exitCode(t, interrupted))
	terminated := job("terminated")
	require.NoError(t, terminated.Signal(syscall.SIGTERM))
	found.add("run: SIGTERM: %d", exitCode(t, terminated))
	stopped := job("stopped")
	c.must("world stop stopped")
	found.add("run: the world is stopped: %d", exitCode(t, stopped))

	drained := job("drained")
	c.must("drain --by 0s --grace 1s", field(t, c.must("hosts -o json"), "hosts", "name"))
	found.add("run: a machine is at fault: %d", exitCode(t, drained))
	addExitCodesOfJobs(found, c)
	addExitCodesOfGPUs(found, c)
	return found
}

// timesOut returns the code of a command that waits in vain. On a slow machine, the time may be
// over before the first answer.
func (c *site) timesOut(line string) (code int) {
	eventually(func() bool { code = c.run("--timeout 1s " + line).code; return code != noAnswer })
	return code
}

// addExitCodesOfJobs adds those of the commands that need a pool.
func addExitCodesOfJobs(found surface, c *site) {
	exits := func(meaning, line string, more ...string) { found.add("%s: %d", meaning, c.run(line, more...).code) }
	exits("submit: a job file is wrong", "submit -f", c.write("wrong.yaml", "made-up: 1"))
	exits("submit: the job waits", "submit --name waits -f", c.write("job.yaml", "command: sleep 600"))
	exits("submit: the name is taken", "submit --name waits --array 0 -- true")
	exits("a job does not exist", "job get absent")
	found.add("job wait: the time is over: %d", c.timesOut("job wait waits"))
	found.add("address: the time is over: %d", c.timesOut("address main --job waits"))
	found.add("submit --wait: the time is over: %d", c.timesOut("submit --wait --on no=host -- true"))
	c.must("job stop waits --wait")
	exits("job wait: the job has ended otherwise", "job wait waits")
	exits("address: the replica never runs again", "address main --job waits")

	c.startHost("pool")
	exits("submit --wait: all ranks complete", "submit --wait -- true")
	exits("submit --wait: a rank exits with 17", "submit --wait -- sh -c", "exit 17")
	exits("submit --wait: a task exits with 17", "submit --wait --array 0 -- sh -c", "exit 17")
	exits("submit --wait: the time limit is reached", "submit --wait --time 1s -- sleep 600")
	exits("submit --wait: an array is given up", "submit --wait --array 0-1%1 --max-failed 1 -- sh -c", "exit 17")
	exits("submit --wait: the last time limit is reached", "submit --wait --time 1s --requeue-at-limit 1 -- sleep 600")
	addExitCodesOfAnyJob(found, c)
	addExitCodesOfWaysIn(found, c)
	addExitCodesOfSlurm(found, c)
	addExitCodesOfImages(found, c)
	attend := func(name, line string) *local.Process {
		p := c.start(name, line+" -- sh -c", "echo begun; exec sleep 600")
		require.True(c.t, eventually(func() bool { return strings.Contains(c.read(name+".log"), "begun") }), c.read(name+".log"))
		return p
	}
	left, lost := attend("left", "submit --wait"), attend("lost", "submit --wait --name lost")
	require.NoError(c.t, left.Signal(syscall.SIGINT))
	found.add("submit --wait: SIGINT: %d", exitCode(c.t, left))

	c.must("world wait lost --for live")
	exits("exec: the command exits with 17", "exec lost -- sh -c", "exit 17")
	exits("exec --all: a command exits with 17", "exec lost --all -- sh -c", "exit 17")
	exits("exec: the command is killed by signal 9", "exec lost -- sh -c", "kill -9 $$")
	exits("exec: the program cannot be run", "exec lost -- ./job.yaml")
	exits("exec: the program is not found", "exec lost -- ./absent")
	exits("exec: the world does not exist", "exec absent -- true")
	command := attend("command", "exec lost")
	c.must("drain pool --by 0s --grace 1s")
	found.add("exec: the command is cut off: %d", exitCode(c.t, command))
	found.add("submit --wait: a machine is at fault: %d", exitCode(c.t, lost))
}

func exitCode(t *testing.T, p *local.Process) int {
	require.True(t, eventually(p.Ended), "%s does not end", p.Name)
	err, exit := p.Wait(context.Background()), new(exec.ExitError)
	if errors.As(err, &exit) {
		return exit.ExitCode()
	}
	require.NoError(t, err)
	return 0
}
