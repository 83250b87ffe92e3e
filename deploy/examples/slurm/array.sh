#!/bin/bash
#SBATCH --array=1-20 --nodes=2 --ntasks-per-node=1 --cpus-per-task=2
# Twenty jobs, which may run at the same time on the same nodes. Each has a folder for its checkpoints.
export CHECKPOINTS=task-$SLURM_ARRAY_TASK_ID
srun --cpus-per-task="$SLURM_CPUS_PER_TASK" muster run -n 2 -- ./train.sh
