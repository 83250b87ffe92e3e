#!/bin/sh
# This also runs during an upgrade. Only for a removal, dpkg passes "remove" and rpm passes 0.
set -eu
[ "$1" = remove ] || [ "$1" = 0 ] || exit 0
# The agent stops first, so that it can still report the end of its ranks.
for unit in muster-host muster-server; do
	[ ! -d /run/systemd/system ] || systemctl stop $unit
	systemctl --quiet disable $unit
done
