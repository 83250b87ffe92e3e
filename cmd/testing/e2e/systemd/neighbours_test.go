package systemd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// dropIn restarts the agent with more lines in its unit, until the test ends.
func (m machine) dropIn(lines ...string) {
	const file, restart = "/run/systemd/system/muster-host.service.d/test.conf", "; systemctl daemon-reload; systemctl restart muster-host"
	m.run("echo " + quote("[Service]\n"+strings.Join(lines, "\n")) + " | install -D -m 644 /dev/stdin " + file + restart)
	m.t.Cleanup(func() {
		if !m.t.Failed() {
			m.run("rm " + file + restart)
		}
	})
}

// fill lets a rank have exactly so many processes.
func (r rank) fill(processes int) {
	r.send(fmt.Sprintf("i=1; while [ $i -lt %d ]; do sleep infinity & i=$((i+1)); done", processes))
	r.m.await(fmt.Sprintf("grep -x %d %s/pids.current", processes, r.group))
}

// requireNeverSetAside reads the log of the present agent.
func (m machine) requireNeverSetAside() {
	log := m.run("journalctl --sync; journalctl -o cat _SYSTEMD_INVOCATION_ID=" + m.agent("InvocationID"))
	require.Contains(m.t, log, "rank started")
	require.NotRegexp(m.t, "cannot start ranks|set aside", log)
}

func TestNeighbours_AUserAtTheirLimitFailsAlone(t *testing.T) {
	m := installed(t)
	m.dropIn("LimitNPROC=10")
	m.start("ann", "").fill(10)
	m.start("ann", "") // a change of user may exceed the limit by one
	out, ok := m.try(as("ann", "muster submit --wait -- true"))
	require.False(t, ok)
	require.Contains(t, out, "its user may have no more processes")
	m.run(as("bob", "muster submit --wait -- true"))
	m.requireNeverSetAside()
}

func TestNeighbours_AFreeSlotHasProcesses(t *testing.T) {
	m := installed(t)
	m.dropIn("TasksMax=400", "EnvironmentFile=", `Environment="HOST_FLAGS=--slots 2"`) // eight keepers would use up the rest
	full := m.start("ann", "--max-processes 400")
	full.fill(320) // three quarters, and the reserve of its own slot
	require.Contains(t, m.run(as("bob", "muster submit --wait -- sh -c 'echo works | tr w W'")), "Works")
	m.run("test -e /proc/" + full.pid)
	m.requireNeverSetAside()
}

func TestNeighbours_AFullTemporaryDirectoryKeepsTheHostOpen(t *testing.T) {
	m := installed(t)
	m.run("mkdir /run/small; mount -t tmpfs -o size=1M none /run/small")
	t.Cleanup(func() { m.run("umount --lazy /run/small; rmdir /run/small") })
	m.run(as("ann", "head -c 1M /dev/zero >/run/small/all"))
	m.dropIn("Environment=TMPDIR=/run/small") // a new agent tests it at once
	m.run(as("bob", "muster submit --wait -- true"))
	m.requireNeverSetAside()
}

func TestNeighbours_ShareNoKeys(t *testing.T) {
	m := installed(t)
	ann, bob := m.start("ann", ""), m.start("bob", "")
	// 248 is add_key, and -3 the session keyring. /proc/keys lists the keys that its reader may see.
	require.Contains(t, ann.output(`perl -e '@key = qw(user ticket x); syscall 248, @key, 1, -3'; cat /proc/keys`), "ticket")
	require.NotContains(t, bob.output("cat /proc/keys"), "ticket")
	require.NotContains(t, m.run(as("bob", "muster exec "+bob.world+"/0 -- cat /proc/keys")), "invocation_id", "the key of the service")
}
