#!/usr/bin/env bash
# Runs a trainer with three rollout workers on a temporary pool. PYTHON selects the Python.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../pool.sh"

muster submit --wait -f "$here/job.yaml"
