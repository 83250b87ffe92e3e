package fsm

import musterv1 "muster/proto/muster/v1"

// checkStandby refuses the settings with which no parked process could become a rank.
func checkStandby(exec *musterv1.Exec, policy *musterv1.RestartPolicy) *musterv1.Outcome {
	why := ""
	switch {
	case !exec.GetStandby():
		return nil
	case policy == nil:
		why = "the ranks never start again: add --restart all or --restart rank"
	case exec.GetMpi() || exec.GetMpirun():
		why = "an MPI process belongs to one attempt from its start: omit --standby with --mpi and --mpirun"
	default:
		return nil
	}
	return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.exec.standby", "%s", why)
}

// checkMPI refuses the settings that exclude PMI.
func checkMPI(exec *musterv1.Exec, policy *musterv1.RestartPolicy) *musterv1.Outcome {
	switch {
	case exec.GetMpi() && policy.GetRanks() == musterv1.RestartPolicy_RANKS_FAILED:
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.exec.mpi", "a rank of an MPI program cannot start again alone: use --restart all")
	case exec.GetMpi() && exec.GetMpirun():
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.exec.mpi", "it excludes mpirun: use --mpi for MPICH, and --mpirun for Open MPI")
	}
	return nil
}

// checkMpirun refuses the settings that need a program in each rank.
func checkMpirun(spec *musterv1.WorldSpec) *musterv1.Outcome {
	why := ""
	switch exec := spec.GetExec(); {
	case !exec.GetMpirun():
		return nil
	case spec.GetRestart().GetRanks() == musterv1.RestartPolicy_RANKS_FAILED:
		why = "mpirun cannot replace single processes: use --restart all"
	case spec.GetOnFailure() == musterv1.FailurePolicy_FAILURE_POLICY_KEEP:
		why = "the held ranks would outlive a failed mpirun: omit --on-failure keep"
	case exec.ReadyJoin:
		why = "the held ranks never join: omit --ready join"
	case exec.DevicesPerProc > 0:
		why = "the processes of a place share its GPUs: use --gpus in place of --devices"
	default:
		return nil
	}
	return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.exec.mpirun", "%s", why)
}
