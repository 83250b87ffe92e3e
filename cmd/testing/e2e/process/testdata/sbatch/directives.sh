# Where options come from, and which of them wins.
cat >job.sh <<'END'
#!/bin/bash
# Comments and empty lines do not end the directives.

#SBATCH --job-name=earlier --cpus-per-task 3
#SBATCH -J "two words $HOME" # --ntasks=2
#SBATCH	-c2	--mem=1G#--ntasks=2
#SBATCH --out=directive.out
 #SBATCH --ntasks=2
##SBATCH --ntasks=2
echo "name=$SLURM_JOB_NAME nodes=$SLURM_NNODES tasks=${SLURM_NTASKS-unset}"
#SBATCH --nodes=2
echo "cpus=$SLURM_CPUS_PER_TASK memory=$SLURM_MEM_PER_NODE arguments=$#: $*"
END
sbatch -QW job.sh &
export SBATCH_JOB_NAME=variable SBATCH_OUTPUT=variable.out SBATCH_MEM_PER_NODE=200 SBATCH_NODES=2
sbatch -QW job.sh &
sbatch -QW -J command -o command.out --mem 100 job.sh --nodes=3 'a b' &
wait
unset "${!SBATCH_@}"
show directive.out variable.out command.out

refuse() {
	printf "$2" >bad.sh
	sbatch bad.sh 2>/dev/null || echo "refused: $1"
}
refuse "an unknown option" '#!/bin/sh\n#SBATCH --colour=red\ntrue\n'
refuse "no interpreter" 'true\n'
refuse "CR LF" '#!/bin/sh\r\ntrue\r\n'
refuse "an unknown partition" '#!/bin/sh\n#SBATCH -p nowhere\ntrue\n'
