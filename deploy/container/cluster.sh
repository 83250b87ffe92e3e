#!/usr/bin/env bash
# Runs three servers and two hosts from the image, with podman or Docker. It needs no registry.
#   cluster.sh up               build the image from ./muster, and start a secured cluster
#   cluster.sh muster ARGS...   run a command as its root
#   cluster.sh down             remove the containers and their data
# ENGINE chooses podman or docker. CLUSTER is the prefix of all names (default: muster).
set -euo pipefail
cd "$(dirname "$0")/../.."
name=${CLUSTER:-muster}
servers=("$name"-n{1,2,3})
hosts=("$name"-h{1,2})

fail() {
	echo "cluster.sh: $*" >&2
	exit 1
}

for engine in ${ENGINE:-podman docker} ""; do
	[[ $engine ]] || fail "no container engine answers; install podman or Docker"
	if "$engine" info >/dev/null 2>&1; then break; fi
done

muster() {
	local server
	server=$("$engine" ps --quiet --filter "label=muster.server=$name" --filter status=running | tail -n 1)
	[[ $server ]] || fail "no server runs; start them with 'cluster.sh up'"
	"$engine" exec "$server" muster "$@"
}

# await CONTAINER COMMAND... repeats a command until it succeeds.
await() {
	local deadline=$((SECONDS + 60))
	until "${@:2}" >/dev/null 2>&1; do
		if ((SECONDS > deadline)); then
			"$engine" logs --tail 20 "$1" >&2
			fail "$1 did not start within a minute; remove the cluster with 'cluster.sh down'"
		fi
		sleep 0.5
	done
}

# create CONTAINER FLAGS... IMAGE ARGS...
create() {
	"$engine" create --name "$1" --hostname "$1" --network "$name" --volume "$1:/data" --restart unless-stopped \
		--read-only --cap-drop ALL --security-opt no-new-privileges "${@:2}" >/dev/null
}

joined() { muster hosts | grep "^$1 "; }

up() {
	[[ -x muster ]] || fail "there is no ./muster; run 'make build'"
	"$engine" network create "$name" >/dev/null || fail "cannot create the network $name; if the cluster exists, run 'cluster.sh down'"
	# Podman's default format has no health check.
	BUILDAH_FORMAT=docker "$engine" build --quiet --file deploy/container/Dockerfile --tag "$name" . >/dev/null
	local secret c
	secret=$("$engine" run --rm --network none --log-driver none "$name" secret new)
	for c in "${servers[@]}"; do
		MUSTER_SECRET=$secret create "$c" --env MUSTER_SECRET --label "muster.server=$name" "$name" \
			server --node "${c##*-}" --peers "n1=$name-n1:7380,n2=$name-n2:7380,n3=$name-n3:7380"
	done
	"$engine" start "${servers[@]}" >/dev/null
	for c in "${servers[@]}"; do await "$c" "$engine" exec "$c" muster health --ready; done

	invitation=$(mktemp)
	trap 'rm -f "$invitation"' EXIT
	muster access add hosts --role host --uses ${#hosts[@]} >"$invitation"
	for c in "${hosts[@]}"; do
		# The agent is root so that programs can be another user, who cannot read its token.
		create "$c" --user 0:0 --cap-add={CHOWN,DAC_OVERRIDE,FOWNER,KILL,SETGID,SETUID,SYS_PTRACE} --shm-size 8g \
			--tmpfs /tmp:exec,mode=1777 --no-healthcheck "$name" \
			host --state-dir /data/host --upload-dir /data --login /data/invitation --user 65534:65534
		"$engine" cp "$invitation" "$c:/data/invitation"
	done
	"$engine" start "${hosts[@]}" >/dev/null
	for c in "${hosts[@]}"; do await "$c" joined "$c"; done
	muster status
}

# Parts are missing if "up" has failed.
down() {
	for c in "${hosts[@]}" "${servers[@]}"; do
		if "$engine" container inspect "$c" 2>&1; then "$engine" rm --force "$c"; fi
		if "$engine" volume inspect "$c" 2>&1; then "$engine" volume rm "$c"; fi
	done
	if "$engine" network inspect "$name" 2>&1; then "$engine" network rm "$name"; fi
} >/dev/null

case ${1:-} in
up | muster | down) "$@" ;;
*) fail "give up, down, or muster with its arguments" ;;
esac
