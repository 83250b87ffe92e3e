package systemd

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

// limited has one rank for each kind of limit.
type limited struct{ memory, cpus, processes rank }

func (m machine) startLimited() limited {
	return limited{
		memory:    m.start("ann", "--memory 32M"),
		cpus:      m.start("ann", "--cpus 0.25"),
		processes: m.start("ann", "--max-processes 20"),
	}
}

// requireEnforced lets each rank exceed its limit.
func (m machine) requireEnforced(l limited) {
	const allocate = "dd if=/dev/zero of=/dev/null count=1 status=none bs="
	require.Equal(m.t, "fits", l.memory.output(allocate+"16M && echo fits"))
	l.memory.send(allocate + "64M && exit")
	require.Contains(m.t, l.memory.ended().GetText(), "out of memory: the limit is 32 MiB")

	l.processes.send("(for i in $(seq 30); do sleep infinity & done) && exit")
	require.Contains(m.t, l.processes.ended().GetText(), "too many processes: the limit is 20,")

	// The kernel counts the periods in which it has held the rank back, so no clock is needed.
	require.Equal(m.t, "25000 100000", m.run("cat "+l.cpus.group+"/cpu.max"))
	throttled := "sed -n 's/^nr_throttled //p' " + l.cpus.group + "/cpu.stat"
	before := m.run(throttled)
	l.cpus.send("while :; do :; done")
	m.await(fmt.Sprintf("(($(%s) >= %s + 5))", throttled, before))
}

// The guest has one CPU. A group without a cpuset has an empty list, or no such file.
func TestLimits_KeepTheCPUSetOfARank(t *testing.T) {
	m := installed(t)
	r := m.start("ann", "--cpus 1")
	cpuset := "cat " + r.group + "/cpuset.cpus"
	require.Equal(t, "0", m.run(cpuset))
	m.run("systemctl daemon-reload")
	require.Equal(t, "0", m.run(cpuset))

	m.run("kill -KILL " + m.agent("MainPID"))
	m.run(as("bob", "muster submit --wait -- true")) // the next agent serves
	require.Equal(t, "0", m.run(cpuset))
	m.requireAdopted(r)
}

func TestLimits_HitOnlyTheRankThatExceedsThem(t *testing.T) {
	m := installed(t)
	agent, neighbour, ranks := m.agent("MainPID"), m.start("bob", ""), m.startLimited()
	// At this point systemd resets the controllers of each group that is not delegated.
	m.run("systemctl daemon-reload")
	m.requireEnforced(ranks)
	require.Equal(t, neighbour.pid, neighbour.output("echo $$"))
	require.Equal(t, agent, m.agent("MainPID"))
}
