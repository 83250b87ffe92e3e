#!/usr/bin/env bash
# Compiles pi.c with MPICH, and runs it on a temporary pool on this machine: one server, and two
# hosts of two slots. MPICC selects the compiler, and PORT the port of the server.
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
"${MPICC:-$(command -v mpicc.mpich || echo mpicc)}" -O2 -o "$scratch/pi" "$here/pi.c"

unset "${!MUSTER_@}"
MUSTER_SECRET=$(muster secret new)
export MUSTER_SECRET MUSTER_SERVERS=127.0.0.1:${PORT:-7396}
start server --node n1 --peers "n1=$MUSTER_SERVERS" --data-dir "$scratch/n1"
for host in a b; do start host --machine $host --slots 2 --state-dir "$scratch/$host"; done

muster submit --wait --procs 4 --procs-per-host 2 -- "$scratch/pi"
