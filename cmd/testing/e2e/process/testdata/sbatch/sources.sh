# A script comes from a file, from --wrap or from the standard input. It is frozen with its variables.
first=$(sbatch --parsable -o /dev/null --wrap 'until [ -e go ]; do sleep 0.1; done')
mkdir scripts
cat >scripts/frozen.sh <<'END'
#!/bin/sh -u
echo "$SLURM_JOB_NAME has $COLOUR and the flags $-" >file
[ "$PWD" = "$SLURM_SUBMIT_DIR" ] && echo "it runs where it was submitted" >>file
END
COLOUR=red sbatch -d "afterok:$first" scripts/frozen.sh | sed 's/[0-9]\+$/ID/'
rm scripts/frozen.sh
touch go
printf '#!/bin/bash\n#SBATCH -o input\necho "the script reads $(wc -c) bytes"\n' | sbatch -QW &
sbatch -QW -o wrap --wrap 'echo "$SLURM_JOB_NAME has $SLURM_NNODES node, $SLURM_CPUS_ON_NODE processor"
	echo "and the GPUs ${SLURM_JOB_GPUS-none}"' &
printf '#!/usr/bin/awk -f\nBEGIN { print "another interpreter" }\n' >other.awk
sbatch -QW -o other other.awk &
wait
await lines file 2
show file input wrap other
