#!/usr/bin/env bash
# Starts or stops three servers on this machine: "make cluster" and "make cluster-stop". Data, logs and
# process ids are below .muster/.
set -euo pipefail
cd "$(dirname "$0")/.."

nodes=(n1 n2 n3)
peers=n1=127.0.0.1:7380,n2=127.0.0.1:7381,n3=127.0.0.1:7382

# command_of prints the command line of a process. A small Linux has no ps, and macOS has no /proc.
command_of() {
	if [[ -d /proc/self ]]; then
		tr '\0' ' ' 2>/dev/null <"/proc/$1/cmdline"
	else
		ps -ww -o args= -p "$1"
	fi
}

# pid_of prints the process id of a node. The command line must match, because ids are reused.
pid_of() {
	local pid
	pid=$(cat ".muster/$1.pid" 2>/dev/null) || return 1
	[[ $(command_of "$pid") == "$PWD/muster server --node $1 "* ]] && echo "$pid"
}

start() {
	mkdir -p .muster
	for node in "${nodes[@]}"; do
		pid_of "$node" >/dev/null && continue
		MUSTER_AUTO_REPAIR=${MUSTER_AUTO_REPAIR:-true} \
			nohup "$PWD/muster" server --node "$node" --peers "$peers" --data-dir ".muster/$node" </dev/null >>".muster/$node.log" 2>&1 &
		echo $! >".muster/$node.pid"
	done
	if ! ./muster world list --timeout 30s >/dev/null; then # only a leader answers
		tail -n 5 .muster/*.log >&2
		stop
		exit 1
	fi
	echo "Three servers run at $peers, with logs in .muster/. Next: ./muster status, and make cluster-stop."
	echo "Commands call only n1 by default. Before you kill it: export MUSTER_SERVERS=$(sed 's/n[123]=//g' <<<"$peers")"
}

stop() {
	local node pid
	for node in "${nodes[@]}"; do
		pid=$(pid_of "$node") || continue
		echo "stopping $node"
		kill "$pid" || true # it may have ended
	done
	for node in "${nodes[@]}"; do
		while pid_of "$node" >/dev/null; do sleep 0.1; done
		rm -f ".muster/$node.pid"
	done
}

case ${1:-} in
start | stop) "$1" ;;
*)
	echo "usage: $0 start|stop" >&2
	exit 2
	;;
esac
