#!/bin/sh
# Completes an installation or an upgrade, after install.sh or a package has placed the files. It
# creates the users and the directories, and adapts the agent's unit to this machine.
# It keeps the files in /etc/muster, and neither starts nor restarts a service.
set -eu
cd "$(dirname "$0")"
umask 022

mkdir -p /etc/systemd/system/muster-host.service.d
# Earlier versions warn of this setting. With it, keep-limits.sh needs no mount.
if [ "$(systemctl --version | sed -n '1s/^systemd \([0-9]*\).*/\1/p')" -ge 254 ]; then
	printf '[Service]\nDelegateSubgroup=agent\n' >/etc/systemd/system/muster-host.service.d/subgroup.conf
fi
# Where the kernel's log cannot be opened, as in a container, this line would keep the service from starting.
kernel_log=/etc/systemd/system/muster-host.service.d/kernel-log.conf
if [ -c /dev/kmsg ] && head -c0 /dev/kmsg 2>/dev/null; then
	printf '[Service]\nStandardInput=file:/dev/kmsg\n' >$kernel_log
else
	rm -f $kernel_log
fi
systemd-sysusers "$PWD/muster.sysusers"

# directory PATH USER MODE
directory() { [ -d "$1" ] || install -d -o "$2" -g "$2" -m "$3" "$1"; }
install -d -o muster -g muster -m 700 /var/lib/muster
directory /var/backups/muster muster 700
directory /var/lib/muster-jobs muster-jobs 755
for file in server.yaml server.env host.env; do
	[ -e /etc/muster/$file ] || install -D -g muster -m 640 $file /etc/muster/$file
done

if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
	# logind reads its configuration again, and keeps its sessions.
	! systemctl --quiet is-active systemd-logind || systemctl kill --signal HUP systemd-logind
fi
