#!/bin/sh
# This also runs during an upgrade. Only for a removal, dpkg passes "remove" and rpm passes 0.
# Even a purge keeps the data, which may be the cluster's last copy.
set -eu
[ "$1" = remove ] || [ "$1" = 0 ] || exit 0
drop_ins=/etc/systemd/system/muster-host.service.d
rm -f $drop_ins/subgroup.conf $drop_ins/kernel-log.conf
[ ! -d $drop_ins ] || rmdir --ignore-fail-on-non-empty $drop_ins
[ ! -d /run/systemd/system ] || systemctl daemon-reload
echo "Muster's configuration and data remain in /etc/muster, /var/lib/muster* and /var/backups/muster."
