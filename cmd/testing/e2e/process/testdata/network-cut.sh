# TestRunbook_NetworkCut runs this in the network of failover.Enter. All processes end with the script.
set -eu
muster=$1
cd "$2"
trap 'tail -n 30 last *.log' EXIT
export MUSTER_SERVERS=10.213.77.1:7380,10.213.77.2:7380,10.213.77.3:7380

# shows PATTERN COMMAND... repeats the command until its output matches.
shows() {
	local deadline=$((SECONDS + 30))
	until "${@:2}" >last 2>&1; grep -Eq "$1" last; do
		[ $SECONDS -lt $deadline ] || { echo "no '$1' from ${*:2}"; exit 1; }
		sleep 0.2
	done
}
on() { MUSTER_SERVERS=10.213.77.$1:7380 ip netns exec "$MUSTER_BENCH_NETWORK-n$1" "${@:2}"; }
metrics() { on "$1" bash -c 'exec 3<>/dev/tcp/${MUSTER_SERVERS/://}; printf "GET /metrics HTTP/1.0\r\n\r\n" >&3; cat <&3'; }

for n in 1 2 3; do
	on $n "$muster" server --node n$n --peers n1=10.213.77.1:7380,n2=10.213.77.2:7380,n3=10.213.77.3:7380 --open-metrics --election-timeout 500ms >n$n.log 2>&1 &
done
shows 'may stop now' "$muster" cluster upgrade-check
"$muster" access add pool --role host >invitation
XDG_STATE_HOME=$PWD "$muster" host --login invitation --state-dir host >host.log 2>&1 &
"$muster" world create job --procs 1 --cwd "$PWD" -- sh -c 'echo once >>begun; until [ -e end ]; do sleep 0.2; done'
"$muster" world wait job --for live --timeout 20s
shows 'n1 is already the leader' "$muster" cluster transfer-leader n1

ip link set wire-n1 down
shows 'node n1 at .* does not answer' on 2 "$muster" status
shows 'no leader: writes and expiries are suspended' on 1 "$muster" status
shows '^muster_node_leading 0' metrics 1
shows '^muster_raft_last_contact_seconds [1-9][0-9]*\.[0-9]*$' metrics 1
shows 'no longer leading' cat n1.log
shows job on 1 "$muster" view --stale
on 2 "$muster" world create meanwhile --procs 1 --timeout 30s

ip link set wire-n1 up
shows 'No alarms' "$muster" alarm list
shows meanwhile on 1 "$muster" view --stale
touch end
"$muster" world wait job --for completed --timeout 30s
[ "$(cat begun)" = once ]
