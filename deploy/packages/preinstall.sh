#!/bin/sh
# The units and the binary of install.sh would hide those of this package.
set -eu
if [ -e /usr/local/lib/muster/keep-limits.sh ]; then
	cat >&2 <<-'END'
		cannot install the package: install.sh has installed Muster in /usr/local.
		Either upgrade from the archive, or drain this machine and run these commands first, which keep all data:
		  systemctl disable --now muster-host muster-server
		  rm -r /usr/local/bin/muster /usr/local/lib/muster /etc/systemd/system/muster-host.service /etc/systemd/system/muster-server.service
		After the installation, 'muster setup server' and 'muster setup host' start the services again.
	END
	exit 1
fi
