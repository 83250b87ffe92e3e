package cli

import (
	"github.com/spf13/cobra"

	musterv1 "muster/proto/muster/v1"
)

const mpiUsage = "start the ranks as one job of MPICH, Intel MPI or MVAPICH; scripts and mpi4py need it " +
	"(default: if the program is linked against one)"

// applyMPI sets Exec.Mpi only if --mpi was given, since hosts decide otherwise.
func (f *programFlags) applyMPI(cmd *cobra.Command, exec *musterv1.Exec) {
	if cmd.Flags().Changed("mpi") {
		exec.Mpi = new(f.mpi)
	}
}
