# The cluster of cluster.sh is secured, and runs a world on both hosts after the loss of its leader.
cluster=deploy/container/cluster.sh
$cluster up | grep 'secured by .*you are 65532@'
podman healthcheck run muster-n1
# A bridge takes the lowest address of its ports, unless one is set. If that port goes away, containers lose
# their name server for half a minute.
read -r bridge _ address _ < <(ip -brief link show type bridge)
ip link set "$bridge" address "$address"
leader=muster-$($cluster muster status | awk '$1 == "Leader:" { print $2 }')
podman stop --time 0 "$leader"
slots=$(nproc)
$cluster muster world create hello --procs $((2 * slots)) --procs-per-host "$slots" -- muster whoami
$cluster muster world wait hello --for completed --timeout 1m
for host in h1 h2; do podman exec muster-$host muster logs hello --state-dir /data/host | grep 'You are'; done
podman start "$leader"
eventually podman exec "$leader" muster health --ready
$cluster down
test -z "$(podman ps --all --quiet)$(podman volume ls --quiet)"
