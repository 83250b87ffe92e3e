package systemd

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// killAgent returns when systemd waits to start the next one.
func (m machine) killAgent() {
	m.run("systemctl kill --kill-who main --signal KILL muster-host")
	m.await("systemctl show muster-host -P SubState | grep -x auto-restart")
}

func (m machine) restartAgent() {
	m.run("systemctl restart muster-host")
	require.NotContains(m.t, m.run("cat /proc/1/mountinfo"), "muster-host.service/", "a mount of keep-limits.sh")
}

func TestUnit_LimitsHoldWithoutAnAgent(t *testing.T) {
	m := installed(t)
	m.dropIn("Slice=batch.slice", "RestartSec=1h")
	forks, grows, last := m.start("ann", "--max-processes 20"), m.start("ann", "--memory 32M"), m.start("bob", "")
	const take = "head -c 20M /dev/zero >>/dev/shm/grows"
	t.Cleanup(func() { m.run("rm -f /dev/shm/grows") })
	require.Empty(t, grows.output(take))

	m.killAgent()
	require.Equal(t, "20", m.run("cat "+forks.group+"/pids.max"))
	forks.send("(for i in $(seq 30); do sleep infinity & done)")
	m.await("test ! -e " + forks.group)
	m.restartAgent()
	require.Contains(t, forks.ended().GetText(), "too many processes")
	grows.send(take + " && exit")
	require.Contains(t, grows.ended().GetText(), "out of memory", "the memory from before the crash counts")

	// Without a process, systemd tries to remove the groups of the service.
	m.killAgent()
	last.send("exit 7")
	m.await("! pgrep -x rank-keeper")
	m.restartAgent()
	require.EqualValues(t, 7, last.ended().GetExit().GetCode())
}

func TestUnit_StartsTheNextAgentIfItCannotMount(t *testing.T) {
	m := installed(t)
	r := m.start("ann", "--max-processes 20")
	m.run("chmod -x /usr/bin/nsenter")
	t.Cleanup(func() { m.run("chmod +x /usr/bin/nsenter") })
	m.run("kill -KILL " + m.agent("MainPID"))
	m.await("journalctl -u muster-host | grep 'no limits until the next agent' || test -d " + r.group + "/../../agent")
	m.await("grep -x 20 " + r.group + "/pids.max")
	m.requireAdopted(r)
}

func TestUnit_RanksSeeANewHostName(t *testing.T) {
	m := installed(t)
	r := m.start("ann", "")
	m.run("hostname n9")
	t.Cleanup(func() { m.run("hostname n1") })
	require.Equal(t, "n9", r.output("hostname"))
}

func TestUnit_ALogoutKeepsSharedMemory(t *testing.T) {
	m := installed(t)
	r := m.start("ann", "")
	require.Empty(t, r.output("echo data >/dev/shm/kept"))
	// logind treats the end of lingering like that of the last session.
	m.run("loginctl enable-linger ann; loginctl show-user ann; loginctl disable-linger ann")
	m.await("! loginctl show-user ann")
	require.Equal(t, "data", r.output("cat /dev/shm/kept; rm /dev/shm/kept"))
}

// The rank takes the steps of a rootless engine. A setuid copy of tee stands in for newuidmap.
func TestUnit_OnlyTheDropInAllowsContainers(t *testing.T) {
	m := installed(t)
	m.run("install -m 4755 /usr/bin/tee /usr/local/bin/map-users")
	t.Cleanup(func() { m.run("rm /usr/local/bin/map-users") })
	const contain = `unshare --user sleep infinity & while [ /proc/$!/ns/user -ef /proc/$$/ns/user ]; do sleep 0.1; done
		echo 0 100000 65536 | map-users /proc/$!/uid_map >/dev/null && echo mapped; kill $!
		unshare --map-root-user --uts hostname inside && echo named`
	require.NotRegexp(t, "mapped|named", m.start("ann", "").output(contain))
	m.dropIn(m.run("cat /usr/share/muster/deploy/systemd/containers.conf"))
	require.Equal(t, "mapped\nnamed", m.start("ann", "").output(contain))
}

func TestUnit_APowerCutIsNamed(t *testing.T) {
	m := installed(t)
	m.run(as("ann", "muster world create cut --procs 1 -- sleep infinity; muster world wait --for live cut"))
	m.run("sync; echo b >/proc/sysrq-trigger") // the next boot answers
	m.await("muster world wait --for ended cut")
	require.Contains(t, m.run("muster explain cut"), "its machine was restarted")
}

func TestUnit_TheFreezerPausesARankWithoutALease(t *testing.T) {
	m := installed(t)
	m.run("muster cluster set lease=40s")
	t.Cleanup(func() { m.run("muster cluster set lease=10m; systemctl restart muster-host") })
	m.dropIn("RestartSec=1h") // the restart gives the host its new lease
	r := m.start("ann", "--restart all")
	m.killAgent()
	m.await("grep -x 'frozen 1' " + r.group + "/cgroup.events")
	m.run("kill -CONT " + r.pid + "; grep -x 'frozen 1' " + r.group + "/cgroup.events")
	m.restartAgent()
	require.Equal(t, r.pid, r.output("echo $$"))
	require.Contains(t, m.run("muster explain "+r.world), "ranks were paused for")
}
