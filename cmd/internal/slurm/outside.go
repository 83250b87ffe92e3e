package slurm

// AllocationVariable has the id of the job that salloc holds for a command. SLURM_JOB_ID selects a
// job only if it is the same, since a real Slurm on this machine may have set that.
const AllocationVariable = "MUSTER_SALLOC_JOB"

// FeatureSrun is the feature of hosts whose batch jobs take steps from outside.
const FeatureSrun = "srun"
