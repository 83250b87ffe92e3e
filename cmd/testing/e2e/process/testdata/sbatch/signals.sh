# Which processes get the signals of scancel, and those at the end of a script.
cat >listen.bash <<'END'
# listen WHO notes each signal until TERM.
listen() {
	for signal in USR1 USR2 URG; do trap "echo $signal >>$1.got" $signal; done
	trap "echo TERM >>$1.got; exit" TERM
	echo "$1" >>ready
	while :; do
		sleep 600 &
		wait $! || kill -KILL $!
	done 2>/dev/null
}
END
cat >job.sh <<'END'
#!/bin/bash
#SBATCH --nodes=2
srun bash -c '. listen.bash; listen task$SLURM_PROCID' &
. listen.bash
listen script
END
id=$(sbatch --parsable -o out job.sh)
got() { for who in "${@:2}"; do await grep -qs "$1" "$who.got"; done; }
await lines ready 3
scancel -s URG "$id"
got URG task0 task1
scancel -b -s USR2 "$id"
got USR2 script
scancel -f -s USR1 "$id"
got USR1 script task0 task1
scancel "$id"
got TERM script task0 task1
await_end "$id"
show script.got task?.got
grep -o "JOB $id ON .* CANCELLED AT" out | sed "s/JOB $id ON [^ ]*/JOB ID ON NODE/"
squeue -h -t all -j "$id" -o %T

# The tasks that a script leaves behind end with it, also on another node.
sbatch -QW -N2 -o /dev/null --wrap 'srun -N1 -n1 -r1 sh -c "echo \$\$ >left; exec sleep 600" &
	until [ -s left ]; do sleep 0.05; done'
is_gone() { ! kill -0 "$(<left)" 2>/dev/null; }
await is_gone
echo "the task has ended with its script"
