# The variables of a script, and those of its tasks.
cat >describe <<'END'
#!/bin/bash
for name; do
	name=SLURM_$name
	line+=" ${name#SLURM_}=${!name-unset}"
done
echo "$SLURMD_NODENAME:$line"
END
chmod +x describe
cat >job.sh <<'END'
#!/bin/bash
#SBATCH --nodes=3 --ntasks-per-node=2 --cpus-per-task=1 --mem-per-cpu=10
./describe JOB_NAME JOB_PARTITION JOB_NODELIST NODELIST JOB_NUM_NODES NNODES
./describe NTASKS NPROCS NTASKS_PER_NODE TASKS_PER_NODE CPUS_PER_TASK MEM_PER_CPU
./describe CPUS_ON_NODE JOB_CPUS_PER_NODE PROCID LOCALID NODEID
./describe STEP_ID STEP_NODELIST RESTART_COUNT ARRAY_JOB_ID ARRAY_TASK_ID
echo "$SLURM_JOB_ID $SLURM_JOBID" >ids
scontrol show hostnames | paste -sd ' '
srun ./describe PROCID LOCALID NODEID GTIDS NTASKS NNODES STEP_ID STEP_NODELIST STEP_TASKS_PER_NODE | sort
srun -N1 -n2 -w "${NODE}4" ./describe PROCID NODEID NTASKS NNODES JOB_NODELIST STEP_ID STEP_NODELIST STEP_NUM_TASKS | sort
step -N1 -n1 'torchrun:${RANK-no},${LOCAL_RANK-no},${WORLD_SIZE-no},${MASTER_ADDR-no},${MASTER_PORT-no}'
END
id=$(sbatch -W --parsable -o out -w "${NODE}[1-2,4]" job.sh)
cat out
[ "$(<ids)" = "$id $id" ] && echo "the script has the number that sbatch has printed"
