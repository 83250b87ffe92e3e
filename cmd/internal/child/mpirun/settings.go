package mpirun

import (
	"fmt"
	"strconv"
	"strings"
)

// hostPrefix and the first rank of a place form its name in the host file, such as rank-4. Names of
// machines would not do, since a machine may have several places.
const hostPrefix = "rank-"

// HostFile returns the host file of a world whose places have these numbers of ranks.
// For two places of four ranks, its lines are "localhost slots=4" and "rank-4 slots=4".
func HostFile(slots []uint32) []byte {
	var text []byte
	name := "localhost"
	var first uint32 // the first rank of the place
	for _, n := range slots {
		text = fmt.Appendf(text, "%s slots=%d\n", name, n)
		first += n
		name = fmt.Sprint(hostPrefix, first)
	}
	return text
}

// rankOf returns the rank in a name from HostFile, such as 4 for rank-4.
func rankOf(host string) (uint32, error) {
	number, ok := strings.CutPrefix(host, hostPrefix)
	const rankBits = 24
	rank, err := strconv.ParseUint(number, 10, rankBits)
	if !ok || err != nil || rank == 0 {
		return 0, fmt.Errorf(
			"host %.80q does not run a rank of this world: omit --host and --hostfile, since Muster gives mpirun its hosts", host)
	}
	return uint32(rank), nil
}

// Separators must not occur in the paths passed to Variables, since Open MPI splits values there.
const Separators = " :,"

// Variables returns mpirun's settings (MCA parameters) as environment variables. Open MPI 4 reads
// OMPI_*, and Open MPI 5 reads PRTE_*. A user may override the defaults, but not the required ones.
func Variables(muster, hostFile string) (required, defaults map[string]string) {
	const batchSystems = "^slurm,gridengine,tm,pbs,lsf,alps" // "^" disables them, since their hosts are not the world's
	launch := muster + " mpirun launch"
	required = map[string]string{
		"OMPI_MCA_orte_default_hostfile": hostFile, "PRTE_MCA_prte_default_hostfile": hostFile,
		"OMPI_MCA_plm_rsh_agent": launch, "PRTE_MCA_plm_ssh_agent": launch,
		"OMPI_MCA_plm_rsh_no_tree_spawn": "1", "PRTE_MCA_plm_ssh_no_tree_spawn": "1", // only rank 0 may launch
		"OMPI_MCA_if_base_do_not_resolve": "1", "PRTE_MCA_prte_do_not_resolve": "1", // no name server knows the hosts
		"OMPI_MCA_ras": batchSystems, "PRTE_MCA_ras": batchSystems,
		"OMPI_MCA_plm": batchSystems, "PRTE_MCA_plm": batchSystems,
	}
	return required, NoBinding()
}

// NoBinding returns the variables with which the processes of mpirun keep the CPUs of their parent.
// Otherwise each mpirun binds them to the first cores of a host, which worlds share.
func NoBinding() map[string]string {
	return map[string]string{"OMPI_MCA_hwloc_base_binding_policy": "none", "PRTE_MCA_hwloc_default_binding_policy": "none"}
}
