# The start of each recipe's test: two hosts with two GPUs each, and a login.
set -euo pipefail
trap 'echo "failed: $BASH_COMMAND"' ERR
export HOME=$PWD XDG_CONFIG_HOME=$PWD/.config PATH=$PWD:$CONDA/bin:$PATH MUSTER_SERVERS=127.0.0.1:7380
export TMPDIR=/var/lib USER=ann GLOO_SOCKET_IFNAME=lo # /var/lib is empty in these namespaces
unset CUDA_VISIBLE_DEVICES PYTHONPATH
echo 'nameserver 127.0.0.1' >resolv.conf # frameworks look up the names of their peers
if [ -e /etc/resolv.conf ]; then mount --bind resolv.conf /etc/resolv.conf; fi
MUSTER_SECRET=$(muster secret new)
export MUSTER_SECRET
muster server --listen "$MUSTER_SERVERS" --data-dir data --lease 2m --delivery-timeout 2m --log-level error &
muster world list --timeout 1m
for host in 2 3; do # each has its own temporary directory, as a machine does
	unshare --mount sh -c 'mount -t tmpfs tmpfs "$TMPDIR" && exec "$@"' sh \
		muster host --machine "h$host" --state-dir "h$host" --advertise "127.0.0.$host" --port-range "${host}000-${host}099" \
		--devices "$host,1$host" --check true --log-level error &
done
muster login "$(muster access add ann --role operator)"
unset MUSTER_SECRET
until [ "$(muster hosts | grep -c '^h[23]  *alive')" = 2 ]; do sleep 0.2; done

# Each job of a recipe must complete before the next line.
muster() {
	if [ "$1" = submit ]; then set -- submit --wait --time 10m "${@:2}"; fi
	command muster "$@"
}

# results checks the lines that programs have appended to the file of that name, in any order.
results() { diff <(printf '%s\n' "$@" | sort) <(sort results); }

