package systemd

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// withImage returns a root directory of root, with some programs of the machine.
func (m machine) withImage() string {
	m.run(`programs=$(echo /bin/{sh,cat,dd,grep,head,id,mv}); mkdir /srv/image; echo inside >/srv/image/marker
		cp -L --parents $programs $(ldd /bin/mv | grep -o '/[^ ]*') /srv/image`)
	m.t.Cleanup(func() { m.run("rm -r /srv/image") })
	return "/srv/image"
}

func TestImages_NeedNoRightOfTheUnit(t *testing.T) {
	m := installed(t)
	m.run("cp /etc/sub[ug]id /run; : >/etc/subuid; : >/etc/subgid; mkdir /run/cdi; echo driver >/run/cdi/libcuda.so")
	m.run(`echo '{"cdiVersion": "0.5.0", "kind": "nvidia.com/gpu", "devices": [{"name": "all", "containerEdits": {
		"mounts": [{"hostPath": "/run/cdi/libcuda.so", "containerPath": "/lib/libcuda.so"}]}}]}' >/run/cdi/nvidia.json`)
	t.Cleanup(func() { m.run("mv /run/sub[ug]id /etc; rm -r /run/cdi") })
	m.withGPUs("--fence-gpus")
	r := m.start("ann", "--gpus 1 --memory 32M --mount /run --image "+m.withImage())
	require.Equal(t, "inside\ndriver\nann", r.output("cat /marker /lib/libcuda.so; id -un; echo written >/marker"))
	require.Regexp(t, `(?s)CapPrm:\t0+\n.*NoNewPrivs:\t1`, r.output("cat /proc/self/status"))
	holder := m.run("pgrep -u ann -x image-holder")
	group := "/sys/fs/cgroup" + m.run("sed s/^0::// /proc/"+holder+"/cgroup")

	agent := m.agent("MainPID")
	m.run("kill -KILL " + agent)
	m.start("bob", "--gpus 1") // so the next agent is there
	require.NotEqual(t, agent, m.agent("MainPID"))
	// Without a driver, an open that the fence allows finds no device.
	const probe = "cat /marker; head -c0 /dev/nvidia0 /dev/nvidia1 2>&1 | grep -o 'No such device\\|not permitted'"
	const fenced = "written\nNo such device\nnot permitted"
	require.Equal(t, fenced, r.output(probe))
	require.Equal(t, fenced, m.run(as("ann", "muster exec "+r.world+" -- sh -c "+quote(probe)+" </dev/null")))
	require.Contains(t, m.run("echo $$ >"+group+"/cgroup.procs; head -c0 /dev/nvidia0 || true"), "not permitted", "the holder is fenced too")
	require.NotEqual(t, "max", m.run("cat "+group+"/memory.max"))

	r.send("dd if=/dev/zero of=/dev/null count=1 bs=64M && exit")
	require.Contains(t, r.ended().GetText(), "out of memory: the limit is 32 MiB")
	m.await("test ! -e /proc/" + holder + " -a ! -e " + group + ` -a -z "$(ls /var/lib/muster-host/images/containers)"`)
	require.Empty(t, m.run("grep -sl overlay /proc/[0-9]*/mounts || true"))
}
