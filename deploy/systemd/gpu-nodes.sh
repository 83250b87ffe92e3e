#!/bin/sh
# Loads NVIDIA's kernel modules, and creates their device nodes. The modules create none themselves.
# CUDA would call the setuid program nvidia-modprobe for that, which the agent's unit forbids.
#
# muster-host.service runs this before the agent, and gpu-nodes.rules when the driver loads later.
# Both end it if the driver hangs.
set -u
PATH=${PATH:-/usr/local/bin}:/usr/sbin:/usr/bin:/sbin:/bin

is_installed() { command -v "$1" >/dev/null; }

# count PATTERN prints the number of files that the shell has found for the pattern.
count() { if [ -e "$1" ]; then echo $#; else echo 0; fi; }

# Ubuntu's packages of the driver lack nvidia-modprobe.
create_uvm_nodes() {
	if is_installed nvidia-modprobe; then
		nvidia-modprobe -u -c 0
		return
	fi
	modprobe nvidia-uvm || return
	major=$(sed -n 's/^ *\([0-9]*\) nvidia-uvm$/\1/p' /proc/devices)
	[ -e /dev/nvidia-uvm ] || mknod -m 666 /dev/nvidia-uvm c "$major" 0
	[ -e /dev/nvidia-uvm-tools ] || mknod -m 666 /dev/nvidia-uvm-tools c "$major" 1
}

has_all_gpu_nodes() {
	nodes=$(count /dev/nvidia[0-9]*)
	[ -e /dev/nvidiactl ] && [ "$nodes" -gt 0 ] && [ "$nodes" -ge "$(count /proc/driver/nvidia/gpus/*)" ]
}

is_installed nvidia-smi || is_installed nvidia-modprobe || exit 0
# This comes first, since the agent offers a GPU as soon as it sees the GPU's node.
[ -e /dev/nvidia-uvm ] || create_uvm_nodes
# For root, nvidia-smi creates the other nodes. It hangs with a broken GPU, so it must not run
# without need: after a crash, the ranks' lease expires while they wait for the next agent.
has_all_gpu_nodes || nvidia-smi -L
