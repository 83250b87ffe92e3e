# Holds, begin times and dependencies keep a job back, and scontrol changes each of them.
is() { [ "$(squeue -h -r -j "$1" -o "$2" | sort | paste -sd ' ')" = "$3" ]; }
expect() { await is "$@" && echo "$3"; }
submit() { sbatch --parsable -o /dev/null "$@"; }

echo "a hold, and a begin time behind it"
id=$(submit --hold --wrap 'touch held')
expect "$id" '%T %r %S' 'PENDING JobHeldUser N/A'
scontrol show job "$id" | grep -o 'EligibleTime=.*'
scontrol hold "$id"; expect "$id" %r JobHeldAdmin
scontrol uhold "jobid=$id"; expect "$id" %r JobHeldUser
begin=$(date -d '+2 hours' +%FT%T)
scontrol update JobId="$id" StartTime="$begin"
scontrol release "$id"
await is "$id" '%r %S' "BeginTime $begin"
scontrol show job "$id" | grep -c "EligibleTime=$begin"
scontrol update JobId="$id" StartTime=soon 2>&1 | grep -o 'Invalid time specification'
next=$(submit -d "after:$id" --wrap 'touch next')
free=$(submit -d "afterok:$id" --wrap 'touch free')
await is "$next" '%r %E' "Dependency after:$id(unfulfilled)"
scontrol update JobId="$free" Dependency=
await test -e free; ls
scontrol update JobId="$id" StartTime=now
await test -e held -a -e next; await_end "$id"
scontrol hold "$id" 2>&1 | grep -om1 'Job has already finished'

echo "an array"
id=$(submit -H -J holds-array -t 10 -a 1-4 --wrap 'until [ -e end ]; do sleep 0.1; done')
scontrol update JobId="$id" TimeLimit=5 ArrayTaskThrottle=1
expect "$id" '%K:%r:%l' '1:JobHeldUser:5:00 2:JobHeldUser:5:00 3:JobHeldUser:5:00 4:JobHeldUser:5:00'
scontrol release name=holds-array
expect "$id" '%K:%t:%r' '1:R:None 2:PD:JobArrayTaskLimit 3:PD:JobArrayTaskLimit 4:PD:JobArrayTaskLimit'
scontrol hold "${id}_[3-4]"
scontrol update JobId="${id}_4" TimeLimit=7
scontrol update JobId="$id" ArrayTaskThrottle=0
expect "$id" '%K:%t:%l' '1:R:5:00 2:R:5:00 3:PD:5:00 4:PD:7:00'
expect "${id}_3" %r JobHeldAdmin
scontrol release "$id"
expect "$id" %t 'R R R R'
touch end

echo "a job that requeues and holds itself"
id=$(submit --requeue --wrap 'echo run >>runs; [ -n "$SLURM_RESTART_COUNT" ] || { scontrol requeuehold $SLURM_JOB_ID; sleep 600; }')
await test -e runs; expect "$id" %T PENDING
sbatch -QW -o /dev/null --wrap true; cat runs
scontrol release "$id"; await lines runs 2

echo "an allocation"
srun -J holds-srun --hold echo released 2>said &
await grep -q queued said; grep -c 'held state' said
scontrol release "$(squeue -h -n holds-srun -o %i)"; wait

echo "a test"
read -r _ _ _ _ _ _ start rest < <(sbatch --test-only -n2 -N1 -w "${NODE}2" --begin="$begin" --wrap true 2>&1)
echo "$((($(date +%s -d "$start") - $(date +%s -d "$begin")) / 60)) minutes after its begin time, $rest"
