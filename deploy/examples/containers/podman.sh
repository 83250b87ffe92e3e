#!/bin/sh
# Runs a rank in a container of podman:
#   muster submit --procs 8 -- podman.sh [OPTIONS OF podman run] IMAGE COMMAND...
#
# The hosts need crun, which does not work on a machine that mixes cgroup v1 and v2.
set -eu

# The progress file, the error file and the notice of a preemption are in one directory.
reports=$(dirname "$MUSTER_PROGRESS")

# With --mpi, the rank has a socket. podman counts the descriptors that follow standard error.
[ -z "${PMI_FD-}" ] || set -- --preserve-fds "$((PMI_FD - 2))" "$@"

# --cgroups disabled keeps the container in the rank's control group, and so within its limits.
# --init lets the stop signal end the program: the first process of a namespace would ignore it.
exec podman --cgroup-manager cgroupfs --runtime crun run --rm --cgroups disabled --init --network host --ipc host --log-driver none \
	--volume "$reports:$reports" --volume "$PWD:$PWD" --workdir "$PWD" \
	--env 'MUSTER_*' --env 'TORCH*' --env 'NCCL_*' --env 'MASTER_*' --env 'LOCAL_*' --env 'GROUP_*' --env 'ROLE_*' \
	--env RANK --env NODE_RANK --env WORLD_SIZE --env OMP_NUM_THREADS --env PYTHONUNBUFFERED \
	--env CUDA_VISIBLE_DEVICES --env CUDA_DEVICE_ORDER --env HIP_VISIBLE_DEVICES --env ROCR_VISIBLE_DEVICES \
	--env GLOO_SOCKET_IFNAME --env TP_SOCKET_IFNAME \
	--env 'JAX_*' --env 'OMPI_*' --env 'PRTE_*' --env 'PMI_*' --env 'PMIX_*' --env 'SLURM_*' \
	"$@"
