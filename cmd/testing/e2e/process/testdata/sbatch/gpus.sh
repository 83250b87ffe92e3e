# The GPUs that a script and its tasks see. Each job has all GPUs of its nodes, so their numbers are known.
cat >node.sh <<'END'
#!/bin/bash
#SBATCH --nodes=2 --ntasks-per-node=2 --gres=gpu:4
echo "script: $CUDA_VISIBLE_DEVICES, on the node: $SLURM_GPUS_ON_NODE"
seen='$SLURM_PROCID:${CUDA_VISIBLE_DEVICES:-none}'
step "$seen"
step -N1 -n1 --gres=gpu:1 "$seen"
step -N1 -n1 --gres=none "$seen"
step -N1 -n1 --gres=gpu:5 "$seen"

# Two steps that run at once have different GPUs.
for half in first second; do
	srun -N1 -n1 -w "$SLURMD_NODENAME" --exact --gres=gpu:2 \
		bash -c 'echo "half: $CUDA_VISIBLE_DEVICES" >>halves; await lines halves 2' &
done
wait
sort halves
END
cat >task.sh <<'END'
#!/bin/bash
#SBATCH --ntasks=2 --gpus-per-task=2 --nodes=1
echo "script: $CUDA_VISIBLE_DEVICES"
step '$SLURM_PROCID:$CUDA_VISIBLE_DEVICES'
END
sbatch -QW -o per-node node.sh &
sbatch -QW -o per-task task.sh &
sbatch -QW -o in-all -N1 --gpus=4 --wrap 'echo $CUDA_VISIBLE_DEVICES' &
wait
show per-node per-task in-all
