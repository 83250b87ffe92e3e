# Jobs that wait for others.
submit() { sbatch --parsable -o /dev/null "$@"; }
gate='until [ -e go ]; do sleep 0.1; done'
good=$(submit -J namesake --wrap "$gate; echo good >>ended")
bad=$(submit -a 0-1 --wrap "$gate; echo element >>ended; exit \$SLURM_ARRAY_TASK_ID")
ok=$(submit -d "afterok:$good" --wrap 'grep good ended >afterok')
any=$(submit -d "afterany:$good:$bad" --wrap 'sort ended >afterany')
notok=$(submit -d "afternotok:$bad" --wrap 'grep -c element ended >afternotok')
single=$(submit -J namesake -d singleton --wrap 'grep good ended >singleton')
never=$(submit -d "afterok:$bad" --kill-on-invalid-dep=yes --wrap 'touch never')
squeue -h -j "$ok,$any,$notok,$single,$never" -o %T
touch go
for file in afterok afterany afternotok singleton; do await test -s $file; done
await_end "$never"
show afterok afterany afternotok singleton
[ -e never ] || echo "afterok does not run after a failed element"
