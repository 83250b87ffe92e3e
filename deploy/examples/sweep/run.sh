#!/usr/bin/env bash
# Runs sweep.py on a temporary pool on this machine: one server, and two hosts of four slots.
# PYTHON selects a Python that has grpcio and protobuf, and PORT the port of the server.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
PATH=${here%/deploy/*}:$PATH
scratch=$(mktemp -d)
started=() # the server last, so that the hosts can leave
trap 'for pid in "${started[@]}"; do kill "$pid" && wait "$pid" || true; done; rm -rf "$scratch"' EXIT
start() {
	muster "$@" --log-level error &
	started=($! "${started[@]}")
}

unset "${!MUSTER_@}"
MUSTER_SECRET=$(muster secret new)
export MUSTER_SECRET MUSTER_SERVERS=127.0.0.1:${PORT:-7390}
start server --node n1 --peers "n1=$MUSTER_SERVERS" --data-dir "$scratch/n1"
token=$(muster access add sweep --role operator --lasting)
for host in a b; do start host --machine $host --slots 4 --state-dir "$scratch/$host"; done

MUSTER_TOKEN=$token PYTHONPATH=${here%/examples/*}/python "${PYTHON:-python3}" "$here/sweep.py" "$scratch/results"
