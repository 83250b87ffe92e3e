package systemd

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// listGPUs is the part of a stand-in nvidia-smi that answers for two GPUs. The variables state and
// status may describe their fabric.
const listGPUs = `
for arg; do case $arg in --query-gpu=*) for n in 0 1; do
	echo "${arg#*=}" | tr , '\n' | sed "s/^index$/$n/;t;s/^uuid$/GPU-$n/;t;s/^name$/H100/;t;s/^pci.bus_id$/00000000:1$n:00.0/;t
		s,^fabric.state$,${state:-[N/A]},;t;s,^fabric.status$,${status:-[N/A]},;t;c[N/A]" | paste -sd, | sed 's/,/, /g'
done; esac; done`

// program installs a shell script in /usr/local/bin, until the test ends.
func (m machine) program(name, script string) {
	m.run("echo " + quote("#!/bin/sh\n"+script) + " | install /dev/stdin /usr/local/bin/" + name)
	m.t.Cleanup(func() { m.run("rm -f /usr/local/bin/" + name) })
}

// withGPUs restarts the agent with flags, two nodes without a driver, and a stand-in nvidia-smi.
func (m machine) withGPUs(flags string) {
	m.t.Cleanup(m.acceptLossOfGPUs)
	m.program("nvidia-smi", listGPUs)
	m.run("for n in 0 1; do mknod -m 666 /dev/nvidia$n c 195 $n; done; echo 'HOST_FLAGS=--slots 4 " + flags + "' >/run/gpus.env")
	m.dropIn("EnvironmentFile=/run/gpus.env")
	m.t.Cleanup(func() { m.run("rm /dev/nvidia[01]") })
}

// acceptLossOfGPUs tells the cluster that the stand-ins are gone on purpose. The jobs of the next
// test would otherwise wait for them.
func (m machine) acceptLossOfGPUs() {
	if !m.t.Failed() {
		m.await("muster alarm list | grep 'n1 has fewer GPUs than before'")
		m.run("muster uncordon n1")
	}
}

func TestGPUs_OnlyTheAgentReadsTheKernelLog(t *testing.T) {
	m := installed(t)
	m.withGPUs("")
	m.await("muster hosts | grep gpu=H100")
	// The agent follows the log through a copy of its standard input.
	m.await("ls -l /proc/" + m.agent("MainPID") + "/fd | grep -c /dev/kmsg | grep -x 2")

	r := m.start("ann", "--gpus 2 --restart all")
	m.run("sysctl kernel.dmesg_restrict=0") // as some distributions have it
	t.Cleanup(func() { m.run("sysctl kernel.dmesg_restrict=1") })
	m.run(as("ann", "dmesg >/dev/null"))
	for _, read := range []string{"head -c0 /dev/kmsg", "head -c0 /proc/" + m.agent("MainPID") + "/fd/0", "head -c0 /proc/kmsg", "dmesg --syslog"} {
		require.Regexp(t, "^[^\n]*(denied|not permitted)$", r.output(read))
	}
	require.NotContains(t, m.run("ls -l /proc/"+r.pid+"/fd"), "kmsg")
	require.Regexp(t, `^CapPrm:\s+0+$`, r.output("grep CapPrm /proc/self/status"))

	// The agent has long read the line when it has started another rank.
	m.run("echo '<3>NVRM: Xid (PCI:0000:10:00): 79, pid=1, name=python, GPU has fallen off the bus.' >/dev/kmsg; dmesg | grep Xid")
	m.start("bob", "--gpus 0")
	require.NotContains(t, m.run("muster hosts; muster explain "+r.world), "Xid")
	require.Equal(t, r.pid, r.output("echo $$"))
}

func TestGPUs_TheFenceOutlastsTheAgent(t *testing.T) {
	m := installed(t)
	m.withGPUs("--fence-gpus")
	// Without a driver, an open that the fence allows finds no device.
	const probe = `echo "[$CUDA_VISIBLE_DEVICES]" $(head -c0 /dev/nvidia0 /dev/nvidia1 2>&1 | grep 'No such device' | grep -o 'nvidia.')`
	first, second := m.start("ann", "--gpus 1"), m.start("bob", "--gpus 1")
	require.Equal(t, "[0] nvidia0", first.output(probe))
	m.run("kill -KILL " + m.agent("MainPID"))
	require.Equal(t, "[0] nvidia1", second.output(probe))
	require.Equal(t, "[]", m.start("ann", "--gpus 0").output(probe))
	require.Equal(t, "[0] nvidia1", m.run(as("bob", "muster exec "+second.world+" -- sh -c "+quote(probe)+" </dev/null")))
}
