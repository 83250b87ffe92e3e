package systemd

import (
	"testing"

	"github.com/stretchr/testify/require"
)

const exemption = "/etc/needrestart/conf.d/muster.conf"

// The mode "a" restarts services without a question, which is the default of Ubuntu 24.04.
func TestMaintenance_AptWithNeedrestartStopsNoJob(t *testing.T) {
	m := installed(t)
	r := m.start("ann", "")
	// This stand-in is outdated, since its program is deleted.
	m.run(`cp /usr/bin/sleep /usr/local/bin/fabric
		systemd-run --unit nvidia-fabricmanager --service-type exec /usr/local/bin/fabric infinity; rm /usr/local/bin/fabric`)
	const processes = "systemctl show -P MainPID muster-server muster-host nvidia-fabricmanager"
	before := m.run(processes)

	m.run("dpkg --install /opt/needrestart.deb")
	t.Cleanup(func() { m.run("dpkg --purge needrestart; systemctl stop nvidia-fabricmanager || true") })
	out := m.run("NEEDRESTART_MODE=a DEBIAN_FRONTEND=noninteractive apt-get install --yes --reinstall ./muster_*.deb")
	require.Regexp(t, `(?s)being deferred.*muster-host.*muster-server.*nvidia-fabricmanager`, out)
	require.Equal(t, before, m.run(processes))
	require.Equal(t, r.pid, r.output("echo $$"))

	// The control: without the exemption, needrestart stops the job.
	m.run("mv " + exemption + " /run; needrestart -l -r a || true; mv /run/muster.conf " + exemption)
	m.run("test ! -e /proc/" + r.pid)
	m.await("muster status")
	require.Contains(t, r.ended().GetText(), "agent")
}

// Upgrades of other packages restart these services, and a daily timer cleans the directories.
func TestMaintenance_OtherServicesStopNoJob(t *testing.T) {
	m := installed(t)
	const standIns = " nvidia-persistenced nvidia-fabricmanager sssd autofs"
	m.run("for unit in" + standIns + "; do systemd-run --unit $unit sleep infinity; done")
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
