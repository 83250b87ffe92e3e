# JAX finds all processes of a job: two on one machine, or two on each node of SRUN.
set -euxo pipefail
cat >count.py <<'END'
import os, signal, jax
jax.distributed.initialize()
assert jax.process_index() == int(os.environ["RANK"])
assert jax.process_count() == jax.device_count() == int(os.environ["WORLD_SIZE"])
print("sees", jax.process_count())
if os.environ.get("JAX_ENABLE_PREEMPTION_SERVICE"):
    os.kill(os.getpid(), signal.SIGTERM)
END
export JAX_PLATFORMS=cpu
${SRUN-} ./muster run -n 2 --jax -- "$CONDA/bin/python" count.py | tee out
if [ -n "${SRUN-}" ]; then
	test "$(grep -c 'sees 4' out)" = 4
else
	test "$(grep -c 'sees 2' out)" = 2
	# With the setting of the guide, SIGTERM ends a process.
	./muster run --jax --env JAX_ENABLE_PREEMPTION_SERVICE=false -- "$CONDA/bin/python" count.py || code=$?
	test "${code-}" = 143
fi
