#!/bin/bash
#SBATCH --job-name=multinode
#SBATCH -D .
#SBATCH --output=%x.out
#SBATCH --error=%x.err
#SBATCH --nodes=2
#SBATCH --ntasks-per-node=1
#SBATCH --gres=gpu:1
#SBATCH --time=01:59:00

head_node_ip=$(scontrol show hostnames "$SLURM_JOB_NODELIST" | head -n 1)
# The shell of each task expands its SLURM_PROCID.
srun bash -c "accelerate launch --multi_gpu --num_processes $SLURM_NNODES --num_machines $SLURM_NNODES \
	--machine_rank \$SLURM_PROCID --main_process_ip $head_node_ip --main_process_port 29500 accelerate_sum.py"
