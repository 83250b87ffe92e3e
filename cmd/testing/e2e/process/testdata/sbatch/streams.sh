# The input and the output of tasks.
cat >job.sh <<'END'
#!/bin/bash
#SBATCH --nodes=2 --ntasks-per-node=1
echo "to all" | srun --label cat | sort
echo "to one" | srun --label --input=1 cat
srun -l -O -n11 sh -c 'case $SLURM_PROCID in 1 | 10) echo padded; esac' 2>/dev/null | sort
srun sh -c 'echo out; echo err >&2' 2>errors
cat errors
srun -l -N1 -n1 printf 'no end'
echo
srun -N1 -n1 -r1 -u printf '%s|' 'a b' '' '$HOME' '*'
echo

# Much input reaches another node unchanged, and lines of two tasks do not mix.
seq 100000 | srun -N1 -n1 -r1 cat | cksum
srun seq 20000 | sort | uniq -c | awk '$1 == 2' | wc -l
END
sbatch -QW -o out job.sh
cat out
