# The beginning of each script of TestRelease. It gives podman a store and a network of its own, with
# settings that also work on machines without systemd.
set -euxo pipefail
ip link set lo up
for dir in /run /dev/shm "$LAB"; do mount -t tmpfs tmpfs "$dir"; done
export CONTAINERS_CONF=$LAB/containers.conf CONTAINERS_STORAGE_CONF=$LAB/storage.conf
cat >"$CONTAINERS_CONF" <<END
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "runc"
[containers]
log_driver = "k8s-file"
default_ulimits = ["nofile=10000:10000", "nproc=4096:4096"]
[network]
network_backend = "netavark"
network_config_dir = "$LAB/networks"
END
cat >"$CONTAINERS_STORAGE_CONF" <<END
[storage]
driver = "vfs"
graphroot = "$LAB/store"
runroot = "/run/store"
END
logs() { for c in $(podman ps --all --quiet); do podman logs --tail 20 "$c"; done; }
trap '[ $? = 0 ] || logs || true; podman rm --all --force --time 0' EXIT
cd "$TOP"

eventually() {
	local deadline=$((SECONDS + 120))
	until "$@"; do
		((SECONDS < deadline)) || return
		sleep 1
	done
}
