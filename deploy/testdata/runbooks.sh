# The runbooks on the machines of machines.sh. Commands come from the pages. This script adds the
# faults, and the steps that the pages describe in words. One rank on n1 must outlive it all.
config() { echo "$LAB/machines/$1/etc/muster/server.yaml"; }
prints() { local out && out=$("${@:2}" 2>&1) && grep -E "$1" <<<"$out"; }
three_voters() { eventually prints 'Voters: 3, of which 1 more may fail' "$@"; }

probes=0

start_job() {
	on n1 systemctl start muster-host
	on n1 muster world create job --procs 1 -- sleep 10000
	on n1 muster world wait job --for live --timeout 1m
	pid=$(eventually rank)
}

# The host still obeys, and has neither restarted nor lost its rank.
is_unharmed() {
	three_voters on n1 muster cluster members
	local probe=probe-$((++probes))
	on n1 muster world create $probe --procs 1 -- true
	on n1 muster world wait $probe --for completed --timeout 1m
	on n1 muster world wait job --for live --timeout 1m
	test "$(rank)" = "$pid"
}

# roll CHECK RESTART VERSION repeats two blocks for each server.
roll() {
	for _ in 1 2 3; do
		follow runbooks/upgrade "$2" "$(follow runbooks/upgrade "$1" | sed -n 's/.*Next: upgrade \(n.\) .*/\1/p')"
	done
	prints "All run $3" follow runbooks/upgrade "$1"
}

agents_run() {
	for n in n1 n2 n3; do
		eventually prints "muster $1 " on $n sh -c '/proc/$(systemctl show --value --property MainPID muster-host)/exe version'
	done
}

upgrade_and_back() {
	follow runbooks/upgrade 1
	for n in n1 n2 n3; do cp "$DIST/next/SHA256SUMS" "$LAB/machines/$n/root"; done
	follow runbooks/upgrade 2
	roll 3 4 v1.5.0
	follow runbooks/upgrade 2 # a repetition keeps the old binary
	follow runbooks/upgrade 5
	agents_run v1.5.0
	is_unharmed
	follow runbooks/upgrade 6
	roll 7 8 v1.2.3
	agents_run v1.2.3
}

one_disk_lost() {
	on n3 sh -c 'rm -r /var/lib/muster/* && chown root: /var/lib/muster'
	for i in 1 2 3 4; do follow runbooks/one-disk-lost $i; done
	three_voters follow runbooks/one-disk-lost 5
}

# The state of n3 is sound here. TestRunbook_Diverged runs the same blocks on one that differs.
diverged() {
	for i in 1 2 3 4; do follow runbooks/diverged $i; done
	on n3 sh -c 'muster state verify diverged/disk-*.state'
	on n3 systemctl start muster-server
}

# damage TEXT spoils the log of n2, and waits for a message.
damage() {
	on n2 systemctl stop muster-server
	on n2 sed -i s/precious/previous/g /var/lib/muster/data/raft.db
	on n2 systemctl start --no-block muster-server
	eventually on n2 sh -c "journalctl -u muster-server | grep '$1'"
}

# The unit repairs the first damage, and leaves the second to the operator.
damaged_files() {
	on n1 muster world create precious --procs 1
	eventually on n2 grep -c precious /var/lib/muster/data/raft.db
	damage 'this node is a member again'
	is_unharmed
	damage 'replace the disk: cannot read /var/lib/muster/data/raft.db at offset'
	follow runbooks/damaged-files 1
	prints 'is not in doubt' follow runbooks/damaged-files 2 # TestRunbook_InDoubt has a server that is.
}

# n3 is a new machine afterwards, and n2 one that is used again.
majority_lost() {
	on n2 systemctl stop muster-server
	boot n3
	eventually prints 'no leader' on n1 sh -c 'muster status || true'
	follow runbooks/majority-lost 1
	prints 'The log ends in term [1-9]' follow runbooks/majority-lost 6 n1
	follow runbooks/majority-lost 2
	follow guides/install 1 n3
	follow runbooks/majority-lost 3
	follow runbooks/majority-lost 4
	three_voters follow runbooks/majority-lost 5
}

# all_lost [PREFIX] replaces n3, while the servers on n1 and n2 still run. With a prefix, all get new addresses.
all_lost() {
	local saves=$LAB/machines/n1/root/saves
	mkdir -p "$saves"
	cp "$LAB"/machines/n?/var/backups/muster/*.state "$saves"
	# The newest save is from a leader whose clock was wrong.
	on n1 muster world create "newest${1:-}" --procs 1
	on n1 muster state save newest.state
	mv "$saves/../newest.state" "$saves/muster-19990101T000000Z-0123456789abcdef-$(date +%s%6N).state"
	boot n3
	follow guides/install 1 n3
	follow runbooks/all-lost 1
	follow runbooks/all-lost 2
	cp "$LAB/machines/n1/var/lib/muster/secret" "$LAB/machines/n3/root"
	follow runbooks/all-lost 3 n3
	if [[ ${1:-} ]]; then
		for i in 1 2 3; do
			nsenter --net --target "$(podman inspect --format '{{.State.Pid}}' n$i)" sh -c "ip -4 address flush eth0 && ip address add 10.0.0.$1$i/24 dev eth0"
		done
		follow runbooks/all-lost 7 n1
	fi
	for n in n1 n2 n3; do
		sed -i "s/^node: .*/node: $n/; /^peers:/d; /^  - /d; /^join:/d" "$(config $n)"
		echo "peers: n1=10.0.0.${1:-}1:7380,n2=10.0.0.${1:-}2:7380,n3=10.0.0.${1:-}3:7380" >>"$(config $n)"
	done
	follow runbooks/all-lost 4
	eventually prints 'this new cluster is waiting' on n1 muster status
	eventually prints 'a stranger at' on n1 journalctl -u muster-server --since -10s
	TYPE=yes follow runbooks/all-lost 5
	prints "newest${1:-} " follow runbooks/all-lost 6
}

bug_report() {
	follow runbooks/bug-report 1
	on n1 test -s cpu.pprof
}

follow_runbooks() {
	on n1 systemctl stop prometheus
	for runbook in upgrade_and_back one_disk_lost diverged damaged_files bug_report majority_lost all_lost 'all_lost 1'; do
		$runbook
		is_unharmed
	done
	# No block is left out but those of migrate.md, which need the earlier release.
	# TestUpgrade_From5adcc2c takes its steps.
	local blocks
	blocks=$(grep --exclude migrate.md '```sh' deploy/docs/runbooks/*.md | wc -l)
	test "$(grep ^runbooks/ "$LAB/followed" | sort -u | wc -l)" = "$blocks"
}
