# A requeued job keeps its number, and starts its file anew if asked. A crash is no reason for that.
cat >job.sh <<'END'
#!/bin/bash
echo "$SLURM_JOB_ID restart=${SLURM_RESTART_COUNT-unset}" | tee -a runs
if [ -z "$SLURM_RESTART_COUNT" ]; then
	trap 'echo "$SLURM_JOB_ID got TERM" >>runs; exit 1' TERM
	sleep 600 &
	scontrol requeue "$SLURM_JOB_ID"
	wait
	await false
fi
srun printenv SLURM_RESTART_COUNT
END
sbatch -QW --requeue -o /dev/null --wrap 'echo "a crash runs once" >>crashes; exit 1' &
sbatch -QW --no-requeue -o refused --wrap 'scontrol requeue $SLURM_JOB_ID 2>/dev/null || echo "--no-requeue refuses"' &
id=$(sbatch --parsable --open-mode=truncate -o out job.sh)
wait
await lines runs 3
await_end "$id"
show runs out | sed "s/:$id /:ID /"
squeue -h -t all -j "$id" -o %T
cat crashes refused
