# The files of a script and of its tasks, and the patterns in their names.
mkdir work
echo old | tee truncated >appended
echo "from a file" >input
both='echo out; echo err >&2'
sbatch -W --parsable --chdir work --wrap "$both" >default.id &
sbatch -QW -o truncated -e errors -i input --wrap "$both; cat" &
sbatch -QW -o appended --open-mode=append --wrap "$both; srun -o appended echo task" &
sbatch -W --parsable -N2 --ntasks-per-node=2 -w "${NODE}[2-3]" -J name -o 'script-%x-%N-%n-%t-%%-%u-%j' --wrap "
	srun -o 'task-%s-%n-%2t-%N' -e 'error-%t' sh -c 'echo out \$SLURM_PROCID; echo err >&2'
	srun -o 'step-%J' printenv SLURM_JOB_NAME" >patterns.id &
sbatch -QW -o input/out --wrap 'touch ran' || echo "an impossible path fails the job"
wait
[ -e ran ] || echo "its script has not run"
cat "work/slurm-$(<default.id).out"
show truncated errors appended task-* error-*
id=$(<patterns.id)
ls script-* | sed "s/-$(id -un)-$id\$/-USER-ID/"
cat "step-$id.1"
