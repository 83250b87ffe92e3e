# Each NAME.sh here is a case, and NAME.out is what it has printed under Slurm 22.05. A case runs in
# an empty directory, after this file. Only the long tests run those in long/, which need many
# jobs or a time limit. The flag -record-slurm of TestSbatch_RecordingsAreSlurms writes NAME.out.
#
# The cluster has the nodes ${NODE}1 to ${NODE}4, each with 16 processors, 4000M and 4 GPUs. The
# test replaces $NODE by v in the output. All cases run at once, so a case prints only its own jobs,
# names the nodes that it prints, and has its own job names. Only gpus.sh asks for GPUs.

# await repeats a command until it succeeds. The test bounds the time.
await() { until "$@"; do sleep 0.1; done; }

# lines FILE N reports whether a file has at least N lines.
lines() { [ -e "$1" ] && [ "$(wc -l <"$1")" -ge "$2" ]; }

# step OPTIONS… TEXT runs a step, and prints in one line what TEXT expands to in its tasks.
step() {
	local answers
	answers=$(srun "${@:1:$#-1}" sh -c "echo \"${!#}\"" 2>/dev/null) || answers="refused"
	echo "srun ${*:1:$#-1}: $(sort <<<"$answers" | paste -sd ' ')"
}

# Jobs get these functions as they get the one named module.
export -f await lines step

# await_end IDS waits until some jobs have left the queue.
await_end() { while [ -n "$(squeue -h -j "$1" -o %i)" ]; do sleep 0.5; done; }

# show prints files with their names.
show() { grep -H '' "$@"; }
