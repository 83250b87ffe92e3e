#!/bin/bash
#SBATCH --nodes=4 --ntasks-per-node=1 --cpus-per-task=2
# Two ranks on each of four nodes. Slurm tells `muster run` the nodes. The ranks of a node share the
# processors of its one task, and some versions of srun do not take their number from sbatch.
srun --cpus-per-task="$SLURM_CPUS_PER_TASK" muster run -n 2 -- ./train.sh
