#!/bin/sh
# This starts and restarts nothing: servers must be upgraded one at a time, and before the agents.
set -eu
sh /usr/share/muster/deploy/systemd/configure.sh

is_running() { [ -d /run/systemd/system ] && systemctl --quiet is-active "$1"; }
if is_running muster-server; then
	echo "The server still runs the old binary. When 'muster cluster upgrade-check' names it, run: systemctl restart muster-server"
fi
if is_running muster-host; then
	echo "The agent still runs the old binary. After the servers are upgraded, run: systemctl reload muster-host"
fi
if ! is_running muster-server && ! is_running muster-host; then
	echo "Continue with 'muster setup server' or 'muster setup host'. The manual is in /usr/share/muster/deploy/docs."
fi
