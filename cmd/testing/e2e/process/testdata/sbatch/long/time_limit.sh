# The signal before a time limit goes to the tasks, or with B: to the script. The limit ends the job for good.
cat >job.sh <<'END'
#!/bin/bash
#SBATCH --nodes=2 --time=1 --requeue
echo "the script starts" >>"$SLURM_JOB_NAME"
trap 'echo "the script got USR1" >>"$SLURM_JOB_NAME"' USR1
srun bash -c 'trap "echo a task got USR1 >>$SLURM_JOB_NAME" USR1; while :; do sleep 1; done' &
while :; do sleep 1; done
END
tasks=$(sbatch --parsable -J tasks -o out --signal=USR1@20 job.sh)
script=$(sbatch --parsable -J script -o /dev/null --signal=B:USR1@20 job.sh)
await lines tasks 3
await lines script 2
await_end "$tasks,$script"
show tasks script
squeue -h -t all -j "$tasks,$script" -o %T
grep -m 1 -o 'DUE TO TIME LIMIT' out
