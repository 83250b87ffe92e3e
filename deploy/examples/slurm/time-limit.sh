#!/bin/bash
#SBATCH --nodes=4 --ntasks-per-node=1 --cpus-per-task=2 --requeue --open-mode=append
#SBATCH --time=60 --signal=USR1@300
# Five minutes before the time limit, Slurm sends USR1 and `muster run` passes it on to all ranks. The
# program saves its work and exits with 75. Then the job queues again and continues from there.
srun --cpus-per-task="$SLURM_CPUS_PER_TASK" muster run -n 2 -- ./train.sh
code=$?
if [ $code = 75 ]; then scontrol requeue "$SLURM_JOB_ID"; fi
exit $code
