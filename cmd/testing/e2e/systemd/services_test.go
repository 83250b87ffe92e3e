package systemd

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

// requireAdopted checks that an agent serves the host, and reports the output and the exit of a
// rank that still has its first process.
func (m machine) requireAdopted(r rank) {
	m.run(as("bob", "muster submit --wait -- true"))
	r.send("echo still $$; exit 7")
	require.EqualValues(m.t, 7, r.ended().GetExit().GetCode())
	require.Contains(m.t, m.run("muster logs "+r.world), "still "+r.pid)
}

func TestAgent_ReloadKeepsRanksAndLimits(t *testing.T) {
	m := installed(t)
	agent, stays, ranks := m.agent("MainPID"), m.start("bob", ""), m.startLimited()

	runsInstalled := fmt.Sprintf("test /proc/%s/exe -ef /usr/bin/muster", agent)
	server := m.run("systemctl show -P MainPID muster-server")
	require.Contains(t, m.run(installPackage+"; ! "+runsInstalled), "systemctl reload muster-host") // dpkg treats it as an upgrade
	require.Equal(t, server, m.run("systemctl show -P MainPID muster-server"))
	m.requireUnits("enabled active")
	m.run("systemctl reload muster-host")
	m.await(runsInstalled)

	m.requireAdopted(stays)
	m.requireEnforced(ranks)
	require.Equal(t, agent, m.agent("MainPID"))
}

func TestAgent_CrashKeepsRanksAndLimits(t *testing.T) {
	m := installed(t)
	agent, stays, exits, ranks := m.agent("MainPID"), m.start("bob", ""), m.start("bob", ""), m.startLimited()

	// The first agent is frozen, so only the next one can report this exit.
	m.run("kill -STOP " + agent)
	exits.send("exit 9")
	m.await("test ! -e /proc/" + exits.pid)
	m.run("kill -KILL " + agent)

	m.requireAdopted(stays)
	require.NotEqual(t, agent, m.agent("MainPID"))
	require.EqualValues(t, 9, exits.ended().GetExit().GetCode())
	m.requireEnforced(ranks)
}

func TestAgent_RestartKeepsRanksAndLimits(t *testing.T) {
	m := installed(t)
	agent, stays, ranks := m.agent("MainPID"), m.start("bob", ""), m.startLimited()
	m.restartAgent()
	require.NotEqual(t, agent, m.agent("MainPID"))
	require.Contains(t, m.run("journalctl _PID="+agent), "exiting for a restart")

	// The next agent may still be starting, or be replacing itself.
	m.run("systemctl restart muster-host; systemctl reload muster-host; systemctl try-restart muster-host")
	m.requireAdopted(stays)
	m.requireEnforced(ranks)
}

func TestAgent_StopEndsRanks(t *testing.T) {
	m := installed(t)
	r := m.start("ann", "")
	m.run("systemctl stop muster-host; test ! -e /proc/" + r.pid + "; muster hosts | grep -w left; systemctl start muster-host")
	m.run(as("ann", "muster submit --wait --needs limits -- true"))
}

func TestServer_RestartKeepsRanks(t *testing.T) {
	m := installed(t)
	r := m.start("ann", "")
	m.run("systemctl restart muster-server")
	m.await("muster status")
	m.requireAdopted(r)
}
