# Three empty machines for guides/install.md: containers that boot systemd from this machine's /usr.
on() { podman exec --interactive --workdir /root "$@"; }
logs() { for n in n1 n2 n3; do on $n journalctl --no-pager --lines 30; done; }

# boot MACHINE replaces it by an empty one that has the files of a release.
boot() {
	local root=$LAB/machines/$1
	podman rm --force --ignore --time 0 "$1"
	rm -rf "$root"
	mkdir -p "$root"/{etc/{default,prometheus,systemd/system},root,usr,local/bin,var/{tmp,lib/prometheus}}
	for dir in bin sbin lib lib64; do ln -s usr/$dir "$root/$dir"; done
	printf 'root:x:0:0::/root:/bin/sh\nprometheus:x:90:90::/:/bin/false\n' >"$root/etc/passwd"
	printf 'root:x:0:\nprometheus:x:90:\n' >"$root/etc/group"
	chown 90:90 "$root/var/lib/prometheus"
	touch "$root/etc/default/prometheus"
	cp -R /etc/pam.d /etc/security "$root/etc"
	systemd-id128 new >"$root/etc/machine-id"
	cp "$DIST"/{,next/}*.tar.gz "$DIST/SHA256SUMS" "$root/root"
	cat >"$root/local/bin/scp" <<-'END'
		#!/bin/bash
		cp --preserve=mode "$2" "/machines/${3/:/}"
	END
	# One container cannot enter another, so follow runs the command afterwards.
	cat >"$root/local/bin/ssh" <<-'END'
		#!/bin/bash
		cat >"/machines/$1/root/ssh.input"
		echo "${*:2}" >"/machines/$1/root/ssh.command"
	END
	chmod +x "$root"/local/bin/{scp,ssh}
	podman run --detach --name "$1" --hostname "$1" --network machines --ip "10.0.0.${1#n}" --systemd always \
		--cap-add SYS_ADMIN,SYS_PTRACE --security-opt seccomp=unconfined --security-opt apparmor=unconfined \
		--volume /usr:/usr:ro --volume "$root/local:/usr/local" --volume "$LAB/machines:/machines" --rootfs "$root" /lib/systemd/systemd
	eventually on "$1" systemctl is-active basic.target
}

# follow PAGE NUMBER [MACHINE...] runs that one of the page's blocks which begin with "# On", by default
# on the machines that it names. EDIT is a sed script for its example values, and TYPE the user's answer.
follow() {
	local text machines=${*:3} machine
	text=$(awk -v n="$2" '/^ *```/ { inside = 0 } /^ *# On .*:$/ { inside = ++i == n } inside' "deploy/docs/$1.md" | sed "${EDIT:-}")
	machines=${machines:-$(grep -o 'n[123]' <<<"${text%%:*}")}
	test "$text" -a "$machines"
	for machine in $machines; do
		on ${TYPE:+--tty} "$machine" bash -exo pipefail -c "$text" <<<"${TYPE:-}" || return
	done
	for machine in n1 n2 n3; do
		test -e "$LAB/machines/$machine/root/ssh.command" || continue
		on "$machine" bash -ec 'bash ssh.command <ssh.input; rm ssh.command ssh.input' </dev/null || return
	done
	echo "$1 $2" >>"$LAB/followed"
}

set_up() {
	podman network create --internal --disable-dns --subnet 10.0.0.0/24 --gateway 10.0.0.254 machines
	for n in n1 n2 n3; do boot $n; done
	for page in guides/install guides/monitoring; do
		for i in $(seq "$(grep -c '^# On .*:$' deploy/docs/$page.md)"); do follow $page "$i"; done
	done
}

# shows MACHINE UNIT PROPERTY PATTERN
shows() { on "$1" systemctl show --value --property "$3" "$2" | grep -x "$4"; }
rank() { on n1 pgrep --uid muster-jobs --exact sleep; }
has_data() { on n1 promtool query instant http://localhost:9090 "$1" | grep '=>'; }

is_supervised() {
	on n1 muster cordon n2
	on n1 muster cordon n3
	on n1 muster world create long --procs 1 -- sh -c 'cat /var/lib/muster/secret || cat /var/lib/muster-host/token || exec sleep 1000'
	pid=$(eventually rank)

	# The watchdog replaces a server and an agent that hang. It spares a server without a quorum.
	on n3 systemctl stop muster-server
	on n2 systemctl kill --signal STOP muster-server
	on n2 systemctl kill --kill-who main --signal STOP muster-host
	eventually shows n1 muster-server StatusText 'no leader.*'
	eventually shows n2 muster-server NRestarts 1
	eventually shows n2 muster-host NRestarts 1
	shows n1 muster-server NRestarts 0
	shows n1 muster-host NRestarts 0
	on n3 systemctl start muster-server

	# A rank outlives a crash and an upgrade of its agent, but not a stop.
	on n1 systemctl kill --kill-who main --signal KILL muster-host
	eventually shows n1 muster-host NRestarts 1
	eventually shows n1 muster-host StatusText 'ranks: 1'
	on n1 muster/deploy/systemd/install.sh
	on n1 systemctl reload muster-host
	on n1 muster world wait long --for live --timeout 1m
	eventually on n1 sh -c 'journalctl -u muster-host | sed -n "/replacing this agent/,\$p" | grep joined'
	test "$(rank)" = "$pid"
	on n1 systemctl stop muster-host
	test -z "$(rank)"
}

is_backed_up() { eventually on n1 sh -c 'muster state verify "$(ls /machines/n?/var/backups/muster/*.state | head -n 1)"'; }

# use_gpus DIRECTORY gives n2 the two fake GPUs there. The dashboard then has a team's amount, a GPU
# in use, and one that is out.
use_gpus() {
	cp -R "$1"/* "$LAB/machines/n2/local/bin"
	echo 'HOST_FLAGS="--devices 0,1 --kernel-log /usr/local/bin/kmsg --gpu-poll 2s"' >"$LAB/machines/n2/etc/muster/host.env"
	on n2 systemctl restart muster-host
	on n1 muster team set lab --gpus 2
	on n1 muster uncordon n2
	eventually on n1 muster cordon n2 --gpu 1
	on n1 muster world create training --procs 1 --gpus 1 -- sleep 10000
	on n1 muster world wait training --for live --timeout 1m
	on n1 muster cordon n2
}
