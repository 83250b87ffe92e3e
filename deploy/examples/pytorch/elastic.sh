#!/usr/bin/env bash
# Runs elastic.py on a temporary pool of four hosts. One host goes away, and the training continues
# on three. The host returns, and the training grows at the end of its next save.
# PYTHON selects a Python that has torch, and PORT the port of the server.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
PATH=${here%/deploy/*}:$PATH
scratch=$(mktemp -d)
declare -A hosts
server=
trap 'for pid in "${hosts[@]}" $server; do kill "$pid" && wait "$pid" || true; done; rm -rf "$scratch"' EXIT
start_host() {
	muster host --machine "$1" --advertise 127.0.0.1 --slots 1 --state-dir "$scratch/$1" --log-level error &
	hosts[$1]=$!
}
await_save() {
	until [[ $(muster logs supple/0 2>&1) == *"attempt $1 saved"* ]]; do
		if muster world wait supple --for ended --timeout 500ms 2>/dev/null; then exit 1; fi
	done
}

unset "${!MUSTER_@}"
MUSTER_SECRET=$(muster secret new)
export MUSTER_SECRET MUSTER_SERVERS=127.0.0.1:${PORT:-7391}
muster server --node n1 --peers "n1=$MUSTER_SERVERS" --data-dir "$scratch/n1" --log-level error &
server=$!
for host in node1 node2 node3 node4; do start_host $host; done
until [[ $(muster hosts | grep -c '^node') == 4 ]]; do
	kill -0 "$server" "${hosts[@]}"
	sleep 0.2
done

mkdir "$scratch/checkpoints"
muster world create supple --procs 2:4 --procs-per-host 1 --gpus 0 --restart all --env "PYTHONPATH=${here%/examples/*}/python" -- \
	"${PYTHON:-python3}" "$here/elastic.py" "$scratch/checkpoints"
await_save 1
echo "node2 goes away"
kill "${hosts[node2]}"
wait "${hosts[node2]}" || true
unset 'hosts[node2]'
await_save 2
echo "node2 returns"
start_host node2
await_save 3
for attempt in 1 2 3; do muster logs supple/0 --attempt $attempt | grep '^attempt'; done
muster world get supple | grep '^Shape'
muster world stop supple
