#!/bin/sh
# Keeps the limits of ranks in force from one agent to the next. muster-host.service runs this with
# "stopped" after an agent has exited, and with "started" when the next one is ready.
#
# Without DelegateSubgroup, which exists since version 254, systemd starts the agent in the top group
# of the service. cgroup 2 refuses a process there while the groups below have limits. So until the
# next agent runs, a bind mount leads systemd to the subgroup "muster-agent" instead.
set -u
PATH=/usr/sbin:/usr/bin:/sbin:/bin

own=/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/self/cgroup)
service=${own%/.control}
[ "$service" != "$own" ] && [ -e "$service/cgroup.subtree_control" ] || exit 0 # cgroup 1 has no such rule
leaf=$service/muster-agent

# The service has mounts of its own, which systemd does not see.
outside() { nsenter --target 1 --mount "$@"; }

# If the last rank ended meanwhile, systemd would remove the groups, and the mount could never be
# undone. It cannot remove "pin", since that is a mount point.
redirect() {
	mkdir "$leaf/pin" && outside mount --bind "$leaf/pin" "$leaf/pin" &&
		outside mount --bind "$leaf/cgroup.procs" "$service/cgroup.procs"
}

undo() {
	[ -d "$leaf/pin" ] || return 0
	outside umount --lazy "$service/cgroup.procs" "$leaf/pin"
	rmdir "$leaf/pin"
}

# 219 is systemd's code for a process that could not enter its group. Later versions fail to create it.
was_refused() { [ "${EXIT_STATUS:-}" = 219 ] || [ "${SERVICE_RESULT:-}" = resources ]; }

undo
[ "$1" = stopped ] || exit 0
if grep -qs 'populated 1' "$service"/muster-host-*/cgroup.events; then
	if ! was_refused && { [ ! -d "$leaf" ] || redirect; }; then
		exit 0
	fi
	undo
	echo "ranks have no limits until the next agent runs: systemd cannot start it otherwise" >&2
fi
for group in "$service"/muster-host-* "$service"; do
	[ -d "$group" ] || continue
	echo "-cpu -memory -pids" >"$group/cgroup.subtree_control"
	! grep -qw cpuset "$group/cgroup.subtree_control" || echo -cpuset >"$group/cgroup.subtree_control"
done
