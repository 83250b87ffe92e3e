# The sizes of jobs, and those of their steps.
cat >size.sh <<'END'
#!/bin/bash
echo "nodes=$SLURM_NNODES tasks=${SLURM_NTASKS-unset}"
step '$SLURM_PROCID@$SLURM_NODEID'
END
sbatch -QW -o N3 -N3 size.sh &
sbatch -QW -o n2 -n2 size.sh &
sbatch -QW -o n4-per-node-2 -n4 --ntasks-per-node=2 size.sh &
sbatch -QW -o N3-n2 -N3 -n2 size.sh 2>/dev/null &
wait
show N3 n2 n4-per-node-2 N3-n2

cat >steps.sh <<'END'
#!/bin/bash
#SBATCH --nodes=2 --ntasks-per-node=2
place='$SLURM_PROCID@$SLURMD_NODENAME'
step -n2 "$place"
step -n3 "$place"
step -w "${NODE}4" "$place"
step -N1 -n1 -w "${NODE}4" "$place"
step -N1 -n1 -r1 "$place"
step -N1 -n1 -x "${NODE}3" "$place"
step --ntasks-per-node=1 "$place"
step -m cyclic "$place"
step -N1 "$place"
step -N1 -O -w "${NODE}3" "$place"
step -N3 "$place"
step -n5 "$place"
step -w "${NODE}1" "$place"
END
sbatch -QW -o out -w "${NODE}[3-4]" steps.sh
cat out
