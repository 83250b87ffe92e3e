# Which variables and which directory a script and its tasks get.
mkdir sub
cat >all.sh <<'END'
#!/bin/bash
#SBATCH --nodes=2
export LATER=script
unset DROPPED
cd sub
seen='${OUTER-unset},${LATER-unset},${DROPPED-unset},${OWN-unset},${PWD##*/}'
step "$seen"
step -N1 -r1 --export=ALL,OWN=step "$seen"
step -N1 -r1 --chdir=/usr "$seen"
srun -N1 -r1 --export=LATER /bin/sh -c "echo $seen"
printf '%q\n' "$(srun -N1 -r1 printenv ODD)"
END
cat >some.sh <<'END'
#!/bin/bash
export LATER=script
seen='${OUTER-unset},${DROPPED-unset},${OWN-unset},${LATER-unset}'
/bin/sh -c "echo script: $seen"
srun /bin/sh -c "echo task: $seen"
END
export OUTER=caller DROPPED=caller ODD=$'two\nlines, "=" \xff'
sbatch -QW -o all all.sh &
sbatch -QW -o nothing --export=NONE some.sh &
SBATCH_EXPORT=OUTER,OWN=given sbatch -QW -o named some.sh &
wait
show all nothing named
