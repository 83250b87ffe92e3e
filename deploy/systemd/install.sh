#!/bin/sh
# Installs or upgrades Muster on this machine, from an unpacked release or after "make build".
# It keeps the files in /etc/muster, and neither starts nor restarts a service.
set -eu
cd "$(dirname "$0")"
if [ "$(id -u)" != 0 ]; then
	echo "cannot install: you are not root; use sudo" >&2
	exit 1
fi
if [ -e /usr/lib/muster/keep-limits.sh ]; then
	echo "cannot install: this machine has Muster's package; upgrade that package, or remove it first" >&2
	exit 1
fi
../../muster version
umask 022

# The rename keeps a service that starts meanwhile from running half a file.
install -D ../../muster /usr/local/bin/muster.new
mv -f /usr/local/bin/muster.new /usr/local/bin/muster
install -D -m 644 -t /usr/local/lib/muster keep-limits.sh gpu-nodes.sh
install -D -m 644 -t /etc/systemd/system muster-server.service muster-host.service
install -D -m 644 logind.conf /etc/systemd/logind.conf.d/muster.conf
install -D -m 644 needrestart.conf /etc/needrestart/conf.d/muster.conf
install -D -m 644 gpu-nodes.rules /etc/udev/rules.d/90-muster.rules
install -D -m 644 muster.sysusers /etc/sysusers.d/muster.conf
sh configure.sh

# completion SHELL PATH
completion() {
	mkdir -p "/usr/local/share/${2%/*}"
	/usr/local/bin/muster completion "$1" >"/usr/local/share/$2"
}
completion bash bash-completion/completions/muster
completion zsh zsh/site-functions/_muster
completion fish fish/vendor_completions.d/muster.fish

echo "Installed. On a new machine, continue with 'muster setup server' or 'muster setup host': see deploy/docs/guides/install.md."
