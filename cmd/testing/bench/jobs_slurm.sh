# Starts a Slurm on loopback. jobs_slurm.go appends a measurement, and runs both in namespaces of
# their own.
set -euo pipefail
export SLURM_CONF=$PWD/slurm.conf
host=$(hostname -s)
# Slurm needs an address for this machine's name, and resolves none where 127.0.0.1 is the only one.
echo "127.0.0.1 localhost $host" >hosts
mount --bind hosts /etc/hosts
ip link set lo up
ip address add 127.0.0.2 dev lo
# It keeps no accounts, confines no job, and schedules without its usual delay.
cat >"$SLURM_CONF" <<END
ClusterName=bench
SlurmctldHost=$host(127.0.0.1)
AuthType=auth/munge
AuthInfo=socket=$PWD/munge.sock
CommunicationParameters=NoCtldInAddrAny,NoInAddrAny
SlurmUser=root
SlurmdUser=root
MpiDefault=none
ProctrackType=proctrack/pgid
TaskPlugin=task/none
JobAcctGatherType=jobacct_gather/none
AccountingStorageType=accounting_storage/none
SelectType=select/cons_tres
SelectTypeParameters=CR_Core
SchedulerParameters=batch_sched_delay=0,sched_min_interval=0,sched_interval=1
MaxArraySize=$((JOBS + 1))
MaxJobCount=$((JOBS + 1000))
SlurmdParameters=config_overrides
SlurmctldDebug=error
SlurmdDebug=error
StateSaveLocation=$PWD
SlurmdSpoolDir=$PWD/spool.%n
SlurmctldPidFile=$PWD/slurmctld.pid
SlurmdPidFile=$PWD/slurmd.%n.pid
SlurmctldLogFile=$PWD/slurmctld.log
SlurmdLogFile=$PWD/slurmd.%n.log
NodeName=v[1-$HOSTS] NodeHostname=$host NodeAddr=127.0.0.1 Port=[7001-$((7000 + HOSTS))] CPUs=$SLOTS
PartitionName=all Nodes=ALL Default=YES
END
head -c 1024 /dev/urandom >munge.key
chmod 600 munge.key
munged --force --key-file="$PWD/munge.key" --socket="$PWD/munge.sock" --pid-file="$PWD/munged.pid" \
	--log-file="$PWD/munged.log" --seed-file="$PWD/munge.seed" 2>>munged.log
slurmctld
for n in $(seq "$HOSTS"); do slurmd -N "v$n"; done
until [ "$(sinfo -h -t idle -o %D 2>/dev/null)" = "$HOSTS" ]; do
	[ $SECONDS -lt 90 ] || { echo "the nodes of Slurm are not idle after 90 s" >&2; exit 1; }
	sleep .2
done
