# The output of sacct for jobs that have ended.
submit() { sbatch --parsable -o /dev/null -w "${NODE}1" "$@"; }
stopped=$(submit -J stopped --wrap 'touch began; exec sleep 600')
never=$(submit -J never -d "afterok:$stopped" --wrap true)
bad=$(submit -J bad --wrap 'exit 3')
killed=$(submit -J killed --wrap 'kill -KILL $$')
array=$(submit -J array -a 0-1 --wrap 'exit $SLURM_ARRAY_TASK_ID')
await test -e began
scancel "$never" "$stopped"

# Slurm's database lags behind its queue.
all=$stopped,$never,$bad,$killed,$array
until [ "$(sacct -XnP -j "$all" -o State | grep -cE '^(COMPLETED|FAILED|CANCELLED)')" = 6 ]; do sleep 0.5; done
sacct -X --parsable2 -j "$stopped,$never" -o JobName,State,NodeList | sed 's/ by [0-9]*/ by UID/'
sacct -XnP -j "$bad" -j "$killed" -o JobName,State,ExitCode
sacct -XnP -j "$array" -o JobID,State,ExitCode | sed "s/^$array/ID/" | sort
sacct -X -j "$bad" -o JobName%-8,State,ExitCode
