#!/usr/bin/env bash
# Runs the sweep on a temporary pool, and then prints its best trial. PYTHON selects the Python.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../pool.sh"

export RESULTS=$scratch/results
sweep=$(muster submit -f "$here/job.yaml")
muster submit --wait --after-any "$sweep" -- "${PYTHON:-python3}" "$here/best.py" "$RESULTS"
