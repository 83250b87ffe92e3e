# A step with --exact holds its share of the job. Another one waits for that, unless it has --overlap.
cat >job.sh <<'END'
#!/bin/bash
#SBATCH --nodes=2 --ntasks-per-node=1
hold='echo $SLURMD_NODENAME >>holders; await test -e release; echo "a holder ends" >>events'
srun --exact -N1 -n1 bash -c "$hold" &
srun --exact -N1 -n1 bash -c "$hold" &
await lines holders 2
echo "the holders have $(sort -u holders | wc -l) nodes"

srun --exact -N1 -n1 sh -c 'echo "the third step runs" >>events' 2>/dev/null &
srun --overlap -N1 -n1 sh -c 'sleep 0.3; echo "a step overlaps" >>events'
touch release
wait
head -n 2 events
grep third events
END
sbatch -QW -o out job.sh
cat out
