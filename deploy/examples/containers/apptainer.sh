#!/bin/sh
# Runs a rank in a container of Apptainer, which passes the environment on by itself:
#   muster submit --procs 8 -- apptainer.sh [OPTIONS OF apptainer exec] IMAGE COMMAND...
set -eu

# The program gets TMPDIR, so it needs that directory, too.
[ ! -d "${TMPDIR-}" ] || set -- --bind "$TMPDIR" "$@"

# The progress file, the error file and the notice of a preemption are in one directory.
exec apptainer exec --bind "$(dirname "$MUSTER_PROGRESS")" --bind "$PWD" --pwd "$PWD" "$@"
