package systemd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// These services stand in for the parts of a machine that can be late. After a reboot, each waits
// until the test lets it arrive.
const (
	driver     = "nvidia-persistenced"
	fabric     = "nvidia-fabricmanager"
	directory  = "sssd"
	fileServer = "file-server"
)

var lateParts = map[string]string{
	driver:     "touch /run/driver",
	fabric:     "touch /run/fabric",
	directory:  "cat /etc/passwd.all >/etc/passwd",
	fileServer: "true", // The mount of /srv/lab requires it.
}

const lateService = `[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sh -c "until [ -e /run/arrived-%%N ]; do sleep 1; done; %s"
[Install]
WantedBy=multi-user.target`

// Like NVIDIA's tools, the stand-ins create the device nodes if they have the rights. The module
// loop takes the place of nvidia-uvm.
const (
	lateSMI = `[ -e /run/driver ] || { echo "NVIDIA-SMI has failed because it couldn't communicate with the NVIDIA driver."; exit 9; }
for node in 0:0 1:1 ctl:255; do [ -e /dev/nvidia${node%:*} ] || mknod -m 666 /dev/nvidia${node%:*} c 195 ${node#*:}; done 2>/dev/null
if [ -e /run/fabric ]; then state=Completed status=Success; else state='In Progress' status=N/A; fi` + listGPUs

	lateModprobe = `if [ ! -e /run/driver ]; then trap '' TERM; exec sleep infinity; fi
[ "$*" = '-u -c 0' ] && modprobe loop && mknod -m 666 /dev/nvidia-uvm c 511 0`
)

// train notes each of its starts. Like CUDA, it cannot use a GPU without nvidia-uvm and the fabric.
const train = `if [ -c /dev/nvidia-uvm -a -e /run/fabric ]; then id -un; else echo too early; fi >>starts; exec sleep infinity`

// withLateParts gives the machine the lateParts, and starts a job of ann that needs them all.
func (m machine) withLateParts() {
	m.t.Cleanup(m.acceptLossOfGPUs)
	m.t.Cleanup(func() {
		if m.t.Failed() {
			return
		}
		m.run("muster world stop --wait train; umount /srv/lab; mv /etc/fstab.before /etc/fstab")
		for part := range lateParts {
			m.run(fmt.Sprintf("systemctl --no-reload disable --now %s; rm /etc/systemd/system/%[1]s.service", part))
		}
		m.run(`cd /etc/systemd/system; rm -r /dev/nvidia* /var/export muster-host.service.d/poll.conf; mv /etc/test-shell.service .
			systemctl daemon-reload; systemctl restart muster-host`)
	})
	m.program("nvidia-smi", lateSMI)
	m.program("nvidia-modprobe", lateModprobe)
	for part, effect := range lateParts {
		m.run(fmt.Sprintf("echo %s >/etc/systemd/system/%s.service; touch /run/arrived-%[2]s; systemctl --no-reload enable %[2]s",
			quote(fmt.Sprintf(lateService, effect)), part))
	}
	m.run(`cp /etc/passwd /etc/passwd.all; cp /etc/fstab /etc/fstab.before; install -d -o ann /var/export/work
		echo /var/export /srv/lab none bind,_netdev,x-systemd.requires=file-server.service >>/etc/fstab
		cd /etc/systemd/system
		printf '[Service]\nEnvironmentFile=\nEnvironment="HOST_FLAGS=--fence-gpus --gpu-poll 5s"\n' >muster-host.service.d/poll.conf
		cp test-shell.service /etc; sed -i /^After=/d test-shell.service # The test must act during the boot.
		systemctl daemon-reload; systemctl start srv-lab.mount ` + driver + " " + fabric + `; systemctl restart muster-host`)
	m.run(as("ann", "muster submit --name train --gpus 1 --restart all --cwd /srv/lab/work -- sh -c "+quote(train)))
	m.awaitStarts("ann")
}

// reboot returns early in the next boot, in which ann is unknown.
func (m machine) reboot(command string) {
	m.run("sed -i /^ann:/d /etc/passwd; sync; " + command + "; sleep infinity") // the next boot answers
}

func (m machine) arrive(part string) { m.run("touch /run/arrived-" + part) }

// awaitStarts waits until the job has written so many lines, and runs.
func (m machine) awaitStarts(lines ...string) {
	m.await(fmt.Sprintf("test $(wc -l </var/export/work/starts) -ge %d", len(lines)))
	require.Equal(m.t, lines, strings.Split(m.run("cat /var/export/work/starts"), "\n"))
	m.run("muster world wait --for live train")
}

func TestReboot_AJobRunsAgainAlthoughPartsOfTheMachineAreLate(t *testing.T) {
	m := installed(t)
	m.withLateParts()

	t.Log("The agent waits for all parts that systemd knows to be late.")
	m.reboot("systemctl reboot")
	const waitsFor = "systemctl list-jobs --full --before --after muster-host.service | grep "
	for _, job := range []string{driver + ".service", fabric + ".service", directory + ".service", "remote-fs.target"} {
		m.run(waitsFor + job)
	}
	for part := range lateParts {
		require.Equal(t, "inactive", m.agent("ActiveState"))
		m.arrive(part)
	}
	m.awaitStarts("ann", "ann")

	t.Log("After a power cut, all parts are later than the agent, and the driver's tool hangs until then.")
	for _, part := range []string{driver, fabric, directory} {
		m.run("sed -i s/^Type=oneshot/Type=simple/ /etc/systemd/system/" + part + ".service")
	}
	m.run("sed -i s/_netdev/_netdev,nofail/ /etc/fstab")
	m.reboot("echo b >/proc/sysrq-trigger")
	m.await("systemctl is-active muster-host")
	agent := m.agent("MainPID")
	m.await("muster alarm list | grep 'n1 has fewer GPUs than before: it offers 0 of 2'")

	// The guest cannot load a driver with NVIDIA's name, so another driver's event stands in.
	m.arrive(driver)
	m.await("test -e /run/driver")
	m.run(`mkdir -p /run/udev/rules.d
		sed s,drivers/nvidia,drivers/virtio-pci, /usr/lib/udev/rules.d/90-muster.rules >/run/udev/rules.d/test.rules
		udevadm control --reload; echo add >/sys/bus/pci/drivers/virtio-pci/uevent`)
	m.await("muster hosts | grep 'closed to new ranks: the NVSwitch fabric is not ready'")
	m.arrive(fabric)
	m.await("muster explain train | grep 'user ann'")
	m.arrive(directory)
	m.await("muster explain train | grep 'working directory'")
	m.arrive(fileServer)
	m.awaitStarts("ann", "ann", "ann")
	require.Equal(t, agent, m.agent("MainPID"))
	m.await("muster alarm list >/run/alarms; ! grep GPU /run/alarms")
}
