#!/bin/bash
#SBATCH --nodes=4 --ntasks-per-node=1 --cpus-per-task=2 --requeue --open-mode=append
# If the job fails, it runs again from its last checkpoint, up to three times.
srun --cpus-per-task="$SLURM_CPUS_PER_TASK" muster run -n 2 -- ./train.sh && exit
if [ "${SLURM_RESTART_COUNT:-0}" -lt 3 ]; then scontrol requeue "$SLURM_JOB_ID"; fi
exit 1
