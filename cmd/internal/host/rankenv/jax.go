package rankenv

import (
	"net"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// describeToJAX adds the variables with which jax.distributed.initialize needs no arguments.
//
// JAX has none of its own for the rank and the size, and reads those of Open MPI or of Slurm. It
// prefers Open MPI's, so these also work under Slurm. Many more programs would believe Slurm's.
func describeToJAX(env map[string]string, order *musterv1.SpawnOrder) {
	exec := order.GetExec()
	if !exec.GetJax() {
		return
	}
	env["JAX_COORDINATOR_ADDRESS"] = net.JoinHostPort(order.GetMasterAddress(), decimal(order.GetMasterPort()))
	env["OMPI_MCA_orte_hnp_uri"] = "" // JAX only checks that it is set, and Open MPI ignores an empty one
	if exec.GetMpirun() {
		return // it sets the others for each process
	}
	env["OMPI_COMM_WORLD_RANK"] = decimal(order.GetProc().GetRank())
	env["OMPI_COMM_WORLD_SIZE"] = decimal(order.GetWorldSize())
	env["OMPI_COMM_WORLD_LOCAL_RANK"] = decimal(order.GetLocalRank())

	// By default JAX takes the one GPU at the position of the local rank.
	each := exec.GetDevicesPerProc()
	var first uint32
	if each == 0 { // the rank sees the GPUs of its place
		each = uint32(len(order.GetDevices())) / max(order.GetLocalWorldSize(), 1)
		first = each * order.GetLocalRank()
	}
	var positions []string
	for i := range each {
		positions = append(positions, decimal(first+i))
	}
	if each > 0 {
		env["JAX_LOCAL_DEVICE_IDS"] = strings.Join(positions, ",")
	}
}
