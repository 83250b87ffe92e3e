# The exit codes of srun and of sbatch --wait.
cat >job.sh <<'END'
#!/bin/bash
#SBATCH --nodes=2 --ntasks-per-node=1
# try NAME FIRST SECOND OPTIONS… runs a step in which each of the two tasks has its own commands.
try() {
	srun "${@:4}" bash -c "if [ \$SLURM_PROCID = 0 ]; then $2; else $3; fi" 2>/dev/null
	echo "$1: $?"
}
try "the highest code" 'exit 7' 'exit 3'
try "a signal" 'exit 0' 'kill -USR2 $$'
try "others outlive a failure" 'await test -e failed; sleep 0.2; echo alive' 'touch failed; exit 5'
try "-K ends them" 'touch ready; exec sleep 600' 'await test -e ready; exit 5' -K
try "--wait kills them after any exit" 'exec sleep 600' 'exit 0' --wait=1
srun -N1 -n1 ./missing 2>/dev/null
echo "a missing program: $?"
exit 42
END
sbatch -QW -o /dev/null --wrap 'srun false; true'
echo "a script that ignores a failure: $?"
sbatch -QW -o /dev/null --wrap 'kill -KILL $$'
echo "a killed script: $?"
sbatch -QW -o out job.sh
echo "the script: $?"
cat out
