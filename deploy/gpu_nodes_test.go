package deploy

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// The script runs with a /dev and a /proc of its own. Its only programs are sed and stand-ins,
// which print their arguments.
func TestGPUNodes_CallsOnlyWhatIsNeeded(t *testing.T) {
	t.Parallel()
	need.Command(t, "run it as root", "unshare", "--mount", "mount", "-t", "tmpfs", "none", "/proc")
	const machine = `script=$(sed /^PATH=/d systemd/gpu-nodes.sh); mount -t tmpfs none /proc; mkdir -p /proc/bin /proc/driver/nvidia/gpus/a
		printf '195 nvidia\n508 nvidia-uvm\n' >/proc/devices; ln -s "$(command -v sed)" /proc/bin
		for tool in $0; do printf '#!/bin/sh\necho %s "$@"\n' $tool >/proc/bin/$tool; chmod +x /proc/bin/$tool; done
		mount -t tmpfs none /dev; touch /dev/null $1
		PATH=/proc/bin /bin/sh -c "$script"`
	const nvidia, allNodes = "nvidia-smi nvidia-modprobe", "/dev/nvidiactl /dev/nvidia0 /dev/nvidia-uvm"
	for name, c := range map[string]struct{ tools, files, calls string }{
		"no driver":       {"modprobe mknod", "", ""},
		"no nodes":        {nvidia, "", "nvidia-modprobe -u -c 0\nnvidia-smi -L"},
		"all nodes":       {nvidia, allNodes, ""},
		"one of two GPUs": {nvidia, allNodes + " /proc/driver/nvidia/gpus/b", "nvidia-smi -L"},
		"no nvidia-modprobe": {
			"nvidia-smi modprobe mknod", "/dev/nvidiactl /dev/nvidia0",
			"modprobe nvidia-uvm\nmknod -m 666 /dev/nvidia-uvm c 508 0\nmknod -m 666 /dev/nvidia-uvm-tools c 508 1",
		},
	} {
		require.Equal(t, c.calls, strings.TrimSpace(run(t, "", "unshare", "--mount", "sh", "-ec", machine, c.tools, c.files)), name)
	}
}
