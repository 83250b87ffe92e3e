# The measurements of sbatch.go, which are the same under Muster and under Slurm. Each prints lines
# with its name and a duration.
set -euo pipefail

# timed NAME ROUNDS COMMAND... discards the output of the command.
timed() {
	local began
	for _ in $(seq "$2"); do
		began=${EPOCHREALTIME//[.,]/}
		"${@:3}" >/dev/null
		echo "$1 $((${EPOCHREALTIME//[.,]/} - began))us"
	done
}

# in_job is timed in a job on all nodes.
in_job() {
	printf '#!/bin/bash\nset -e\n%s\ntimed "$@"\n' "$(declare -f timed)" >step.sh
	sbatch --quiet --wait --nodes "$HOSTS" --output step.out --error step.err step.sh "$@" >/dev/null || { cat step.err >&2; exit 1; }
	cat step.out
}

one_line() { timed sbatch "$1" sbatch --quiet --wait --output /dev/null --wrap true; }

empty_step() { in_job srun "$1" srun true; }

lone_step() { timed alone "$1" srun --quiet true </dev/null; }

# printing_step BYTES prints lines of 100 bytes. They pass through srun, as those of a training do.
# srun reads from a FIFO that stays open. Otherwise Slurm 22.05 tells each node that the input has
# ended, and a node that has finished by then drops the output that it has not sent yet.
printing_step() {
	printf 'yes %099d | head -c %d\n' 0 $(($1 / HOSTS)) >print.sh
	mkfifo silent
	in_job printing 1 sh -c 'srun sh print.sh <>silent >printed'
	[ "$(wc -c <printed)" = "$1" ] || { echo "the step has not printed $1 bytes" >&2; exit 1; }
	rm printed silent
}

idle_step() { in_job idle 1 srun sleep "$1"; }

# listing ROUNDS JOBS
listing() {
	[ "$(squeue --noheader | wc -l)" = "$2" ] || { echo "squeue does not list $2 jobs" >&2; exit 1; }
	timed squeue "$1" squeue
}
