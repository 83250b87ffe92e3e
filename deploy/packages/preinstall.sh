#!/bin/sh
# The units and the binary of install.sh would hide those of this package.
set -eu
if grep -qs /usr/local/bin/muster /etc/systemd/system/muster-host.service /etc/systemd/system/muster-server.service; then
	cat >&2 <<-'END'
		cannot install the package: install.sh has installed Muster in /usr/local.
		Either upgrade from the archive, or drain this machine and run these commands first, which keep all data:
		  systemctl disable --now muster-host muster-server
		  rm -rf /usr/local/lib/muster /etc/systemd/system/muster-host.service /etc/systemd/system/muster-server.service
		  rm -f /etc/udev/rules.d/90-muster.rules /etc/needrestart/conf.d/muster.conf
		  ln -sf /usr/bin/muster /usr/local/bin/muster   # for the links with the names of Slurm's commands
		After the installation, 'muster setup server' and 'muster setup host' start the services again.
		If you use Muster's AppArmor profile, install it again from /usr/share/muster/deploy/systemd.
	END
	exit 1
fi
