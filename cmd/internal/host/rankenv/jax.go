package rankenv

import (
	"net"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// describeToJAX adds the variables with which jax.distributed.initialize needs no arguments.
//
// JAX has no variables for the rank and the size, and reads Open MPI's or else Slurm's. Muster sets
// Open MPI's, since they also win under Slurm, and Slurm's would mislead many more programs.
func describeToJAX(env map[string]string, order *musterv1.SpawnOrder) {
	exec := order.GetExec()
	if !exec.GetJax() {
		return
	}
	env["JAX_COORDINATOR_ADDRESS"] = net.JoinHostPort(order.GetMasterAddress(), decimal(order.GetMasterPort()))
	env["OMPI_MCA_orte_hnp_uri"] = "" // JAX only checks that it is set, and Open MPI ignores an empty one
	if exec.GetMpirun() {
		return // mpirun sets the rank and the size for each process
	}
	env["OMPI_COMM_WORLD_RANK"] = decimal(order.GetProc().GetRank())
	env["OMPI_COMM_WORLD_SIZE"] = decimal(order.GetWorldSize())
	env["OMPI_COMM_WORLD_LOCAL_RANK"] = decimal(order.GetLocalRank())

	// By default JAX takes the one GPU at the position of the local rank.
	gpusPerRank := exec.GetDevicesPerProc()
	var first uint32
	if gpusPerRank == 0 { // the ranks on this host share one list of GPUs, so divide it
		gpusPerRank = uint32(len(order.GetDevices())) / max(order.GetLocalWorldSize(), 1)
		first = gpusPerRank * order.GetLocalRank()
	}
	var positions []string
	for i := range gpusPerRank {
		positions = append(positions, decimal(first+i))
	}
	if gpusPerRank > 0 {
		env["JAX_LOCAL_DEVICE_IDS"] = strings.Join(positions, ",")
	}
}
