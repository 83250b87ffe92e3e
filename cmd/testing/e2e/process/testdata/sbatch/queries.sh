# The output of squeue, scontrol and sinfo, and the jobs that scancel selects.
submit() { sbatch --parsable -o /dev/null "$@"; }
runs=$(submit -J 'asked about' -N2 -w "${NODE}[1-2]" -t 90 --wrap 'touch began; exec sleep 600')
for limit in 5 1:30 2:03:00 1-2 1-2:03 1-2:03:04; do
	waiting+=,$(submit -J limits -t $limit -d "afterok:$runs" --wrap true)
done
await test -e began
squeue -j "$runs" -o '%j|%T|%t|%l|%D|%N|%P|%C'
squeue -j "$runs" | sed -n 1p
squeue -h -n limits -S i -o '%.12l %4t|%r'
scontrol show job "$runs" | grep -oE '\b(JobState|TimeLimit|NumNodes|Requeue|Restarts|BatchHost)=[^ ]*' | sort
scancel --name limits
squeue -h -t all -j "$runs$waiting" -o %t | sort | uniq -c
scancel "$runs"

squeue -j 999999 2>&1
echo "squeue of an unknown job: $?"
scancel 999999 2>/dev/null
echo "scancel of an unknown job: $?"
scontrol show hostnames 'gpu[08-10],login,r[1-2]n[1,3]' | paste -sd ' '
scontrol show hostlist gpu08,gpu09,gpu10,login
sinfo -o '%P %D %N %c %m'
