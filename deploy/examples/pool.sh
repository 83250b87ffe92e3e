# The examples source this file. It starts a pool on this machine that ends with the script: one
# server, and two hosts of four slots. PORT selects the port of the server.
PATH=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd):$PATH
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
muster world list --timeout 30s >/dev/null # only a leader answers
for host in a b; do start host --machine $host --slots 4 --advertise 127.0.0.1 --state-dir "$scratch/$host"; done
