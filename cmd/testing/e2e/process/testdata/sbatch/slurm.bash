# Starts a Slurm with the nodes that prelude.bash describes, and runs some cases in it. It writes
# NAME.out and NAME.err to its working directory. Its test gives it namespaces of its own, so it
# reaches no other Slurm, and all daemons end with it.
#   slurm.bash PRELUDE CASE…
set -euo pipefail
prelude=$1 top=$PWD host=$(hostname -s)
shift
export SLURM_CONF=$top/slurm.conf NODE=v

# within SECONDS COMMAND… repeats a command until it succeeds.
within() {
	local deadline=$((SECONDS + $1))
	until "${@:2}" >/dev/null 2>&1; do
		((SECONDS < deadline)) || { echo "'${*:2}' still fails after $1 s" >&2 && tail -n 5 ./*.log >&2 && exit 1; }
		sleep 0.2
	done
}

# Slurm needs an address for this machine's name, and resolves none where 127.0.0.1 is the only one.
echo "127.0.0.1 localhost $host v1 v2 v3 v4" >hosts
mount --bind hosts /etc/hosts
ip link set lo up
ip address add 127.0.0.2 dev lo

# For a job with --export=NONE, Slurm logs in. The profiles of this machine must not change that job.
for profile in /etc/profile ~root/.profile ~root/.bash_profile ~root/.bashrc; do
	if [ -f "$profile" ]; then mount --bind /dev/null "$profile"; fi
done

# Any device file can stand for a GPU.
for gpu in 0 1 2 3; do ln -s /dev/null "gpu$gpu"; done
echo "Name=gpu File=$top/gpu[0-3]" >gres.conf

# It confines no job, and schedules without its usual delay. A requeued job waits for cred_expire.
cat >"$SLURM_CONF" <<END
ClusterName=test
SlurmctldHost=$host(127.0.0.1)
AuthType=auth/munge
AuthInfo=socket=$top/munge.sock,cred_expire=10
CommunicationParameters=NoCtldInAddrAny,NoInAddrAny
SlurmUser=root
SlurmdUser=root
MpiDefault=none
MailProg=/bin/true
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
JobAcctGatherType=jobacct_gather/none
SelectType=select/cons_tres
SelectTypeParameters=CR_Core
SchedulerParameters=batch_sched_delay=0,sched_min_interval=0,sched_interval=1,bf_interval=1
KillWait=5
GresTypes=gpu
SlurmdParameters=config_overrides
StateSaveLocation=$top
SlurmdSpoolDir=$top/spool.%n
SlurmctldPidFile=$top/slurmctld.pid
SlurmdPidFile=$top/slurmd.%n.pid
SlurmctldLogFile=$top/slurmctld.log
SlurmdLogFile=$top/slurmd.%n.log
NodeName=v[1-4] NodeHostname=$host NodeAddr=127.0.0.1 Port=[7001-7004] CPUs=16 RealMemory=4000 Gres=gpu:4
PartitionName=all Nodes=ALL Default=YES
END
head -c 1024 /dev/urandom >munge.key
chmod 600 munge.key
munged --force --key-file="$top/munge.key" --socket="$top/munge.sock" --pid-file="$top/munged.pid" \
	--log-file="$top/munged.log" --seed-file="$top/munge.seed" 2>>munged.log

# Only sacct needs a database. That one checks no passwords, so its socket is private.
if [[ "$*" == *accounting.sh* ]]; then
	mkdir -m 700 database
	export MYSQL_UNIX_PORT=$top/database/socket
	mariadbd --no-defaults --skip-networking --skip-grant-tables --user=root --innodb-log-file-size=8M \
		--datadir="$top/database" --socket="$MYSQL_UNIX_PORT" --pid-file="$top/mariadbd.pid" >mariadbd.log 2>&1 &
	within 90 grep -q "ready for connections" mariadbd.log
	install -m 600 /dev/stdin slurmdbd.conf <<-END
		DbdHost=$host
		AuthInfo=socket=$top/munge.sock
		SlurmUser=root
		StorageType=accounting_storage/mysql
		StorageHost=localhost
		PidFile=$top/slurmdbd.pid
		LogFile=$top/slurmdbd.log
	END
	cat >>"$SLURM_CONF" <<-END
		AccountingStorageType=accounting_storage/slurmdbd
		AccountingStorageHost=127.0.0.1
		AccountingStoragePass=$top/munge.sock
	END
	slurmdbd
	within 90 sacctmgr list cluster
fi

slurmctld
# Slurm takes %N in the name of a file from the host name.
for node in v1 v2 v3 v4; do unshare --uts sh -c 'hostname "$0" && slurmd -N "$0"' $node; done
are_idle() { [ "$(sinfo -h -t idle -o %D)" = 4 ]; }
within 90 are_idle

cases=()
for case; do
	name=$(basename "$case" .sh)
	mkdir "$name.dir"
	(cd "$name.dir" && timeout 300 bash -c '. "$0"; . "$1"' "$prelude" "$case") >"$name.out" 2>"$name.err" &
	cases+=($!)
done
wait "${cases[@]}" || true # the output of a case decides
