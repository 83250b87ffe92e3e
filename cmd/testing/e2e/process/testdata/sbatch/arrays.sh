# The elements of an array, their files and their limit.
cat >job.sh <<'END'
#!/bin/bash
#SBATCH --array=1,4-10:3%2
echo "$SLURM_ARRAY_TASK_ID of $SLURM_ARRAY_TASK_COUNT, from $SLURM_ARRAY_TASK_MIN to $SLURM_ARRAY_TASK_MAX"
echo "$SLURM_ARRAY_JOB_ID $SLURM_JOB_ID" >>started
await test -e go
END
id=$(sbatch --parsable job.sh)
await lines started 2
scancel "${id}_7"
squeue -h -r -t pending,running -j "$id" -S i -o '%i %K' | sed "s/^$id/ID/" | sort
echo "started: $(wc -l <started)"
touch go
await lines started 3
await_end "$id"
cat slurm-"$id"_{1,4,10}.out
echo "with the number of the array: $(grep -c "^$id " started); different numbers: $(sort -u started | wc -l)"

sbatch -QW -a 2-3 -o 'padded-%3a' --wrap 'srun printenv SLURM_ARRAY_TASK_ID; exit $((9 - SLURM_ARRAY_TASK_ID))'
echo "the highest code: $?"
show padded-*
