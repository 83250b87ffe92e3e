package systemd

import (
	"testing"

	"github.com/stretchr/testify/require"
)

const exemption = "/etc/needrestart/conf.d/muster.conf"

// installIdler installs or replaces the program of idle services.
const installIdler = "install /usr/bin/sleep /usr/local/bin/idler"

// withIdleServices runs services with the names of other people's, until the test ends.
func (m machine) withIdleServices(names string) {
	each := "cd /run/systemd/system; for name in " + names + "; do "
	m.run(installIdler + "; " + each + `printf '[Service]\nType=exec\nExecStart=idler infinity\n' >$name.service; done`)
	m.run("systemctl start " + names)
	m.t.Cleanup(func() {
		m.run("systemctl stop " + names + "; rm /usr/local/bin/idler; " + each + "rm $name.service; done")
	})
}

// The mode "a" restarts services without a question, which is the default of Ubuntu 24.04.
func TestMaintenance_AptWithNeedrestartStopsNoJob(t *testing.T) {
	m := installed(t)
	r := m.start("ann", "")
	m.withIdleServices("nvidia-fabricmanager")
	m.run(installIdler) // The service is now outdated.
	const processes = "systemctl show -P MainPID muster-server muster-host nvidia-fabricmanager"
	before := m.run(processes)

	m.run("dpkg --install /opt/needrestart.deb")
	t.Cleanup(func() { m.run("dpkg --purge needrestart") })
	out := m.run("NEEDRESTART_MODE=a DEBIAN_FRONTEND=noninteractive apt-get install --yes --reinstall ./muster_*.deb")
	require.Regexp(t, `(?s)being deferred.*muster-host.*muster-server.*nvidia-fabricmanager`, out)
	require.Equal(t, before, m.run(processes))
	require.Equal(t, r.pid, r.output("echo $$"))

	// The control: without the exemption, needrestart restarts the agent. The job outlives that too.
	agent := m.agent("MainPID")
	m.run("mv " + exemption + " /run; needrestart -l -r a; mv /run/muster.conf " + exemption)
	require.NotEqual(t, agent, m.agent("MainPID"))
	m.await("muster status")
	m.requireAdopted(r)
}

// Upgrades of other packages restart these services, and a daily timer cleans the directories.
func TestMaintenance_OtherServicesStopNoJob(t *testing.T) {
	m := installed(t)
	const standIns = " nvidia-persistenced nvidia-fabricmanager sssd autofs"
	m.withIdleServices(standIns)
	r := m.start("ann", "--memory 32M")
	require.Empty(t, r.output("echo data >$TMPDIR/kept"))
	const processes = "systemctl show -P MainPID muster-server muster-host"
	before := m.run(processes)

	m.run("systemctl daemon-reexec; systemctl restart systemd-journald systemd-logind systemd-udevd remote-fs.target" + standIns)
	m.run("systemctl stop" + standIns)
	m.run(`touch /tmp/old; printf 'd %s 1777 root root 0\n' /tmp /var/tmp | systemd-tmpfiles --clean /usr/lib/tmpfiles.d/systemd-tmp.conf -
		test ! -e /tmp/old`)

	require.Equal(t, before, m.run(processes))
	require.Equal(t, "data", r.output("cat $TMPDIR/kept"))
	require.NotEqual(t, "max", m.run("cat "+r.group+"/memory.max"))
	m.requireAdopted(r)
}
