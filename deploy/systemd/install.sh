#!/bin/sh
# Installs or upgrades Muster on this machine, from an unpacked release or after "make build".
# It keeps the files in /etc/muster, and neither starts nor restarts a service.
set -eu
cd "$(dirname "$0")"
if [ "$(id -u)" != 0 ]; then
	echo "cannot install: you are not root; use sudo" >&2
	exit 1
fi
../../muster version
umask 022

# The rename keeps a service that starts meanwhile from running half a file.
install -D ../../muster /usr/local/bin/muster.new
mv -f /usr/local/bin/muster.new /usr/local/bin/muster
install -D -m 644 -t /usr/local/lib/muster keep-limits.sh
install -D -m 644 -t /etc/systemd/system muster-server.service muster-host.service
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
install -D -m 644 logind.conf /etc/systemd/logind.conf.d/muster.conf
install -D -m 644 muster.sysusers /etc/sysusers.d/muster.conf
systemd-sysusers /etc/sysusers.d/muster.conf

# directory PATH USER MODE
directory() { [ -d "$1" ] || install -d -o "$2" -g "$2" -m "$3" "$1"; }
install -d -o muster -g muster -m 700 /var/lib/muster
directory /var/backups/muster muster 700
directory /var/lib/muster-jobs muster-jobs 755
for file in server.yaml server.env host.env; do
	[ -e /etc/muster/$file ] || install -D -g muster -m 640 $file /etc/muster/$file
done

# completion SHELL PATH
completion() {
	mkdir -p "/usr/local/share/${2%/*}"
	/usr/local/bin/muster completion "$1" >"/usr/local/share/$2"
}
completion bash bash-completion/completions/muster
completion zsh zsh/site-functions/_muster
completion fish fish/vendor_completions.d/muster.fish

if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
	# logind reads its configuration again, and keeps its sessions.
	! systemctl --quiet is-active systemd-logind || systemctl kill --signal HUP systemd-logind
fi
echo "Installed. The configuration is in /etc/muster; deploy/docs/guides/install.md has the next steps."
