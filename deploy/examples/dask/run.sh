#!/usr/bin/env bash
# Runs a Dask cluster with its driver on a temporary pool. PYTHON selects a Python that has Dask.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../pool.sh"

muster submit --wait -f "$here/job.yaml"
