# Starts a Slurm of four nodes on loopback and runs the job scripts of deploy/examples/slurm. The test runs
# it in namespaces of its own, so that everything ends with it.
set -euo pipefail
slurm=$PWD/slurm
mkdir "$slurm" jobs
export SLURM_CONF=$slurm/slurm.conf PATH=$PWD:$PATH
# Slurm needs an address for this machine's name, and the namespace has no name server.
echo "127.0.0.1 localhost $(hostname -s)" >"$slurm/hosts"
mount --bind "$slurm/hosts" /etc/hosts
# It resolves no name where 127.0.0.1 is the only address.
ip address add 127.0.0.2 dev lo
cat >"$SLURM_CONF" <<END
ClusterName=test
SlurmctldHost=$(hostname -s)(127.0.0.1)
AuthType=auth/munge
AuthInfo=socket=$slurm/munge.sock
CommunicationParameters=NoCtldInAddrAny,NoInAddrAny
SlurmUser=root
SlurmdUser=root
ProctrackType=proctrack/linuxproc
TaskPlugin=task/affinity
JobAcctGatherType=jobacct_gather/none
AccountingStorageType=accounting_storage/none
SelectType=select/cons_tres
SelectTypeParameters=CR_Core
SlurmdParameters=config_overrides
StateSaveLocation=$slurm
SlurmdSpoolDir=$slurm/spool.%n
SlurmctldPidFile=$slurm/slurmctld.pid
SlurmdPidFile=$slurm/slurmd.%n.pid
SlurmctldLogFile=$slurm/slurmctld.log
SlurmdLogFile=$slurm/slurmd.%n.log
GresTypes=gpu
NodeName=v[1-4] NodeHostname=$(hostname -s) NodeAddr=127.0.0.1 Port=[7001-7004] CPUs=64 Gres=gpu:8
PartitionName=all Nodes=ALL Default=YES
END
# Slurm takes any device files for GPUs, and names them in CUDA_VISIBLE_DEVICES.
for n in {0..7}; do ln -s /dev/null "$slurm/gpu$n"; done
echo "Name=gpu File=$slurm/gpu[0-7]" >"$slurm/gres.conf"
# await COMMAND... repeats a command until it succeeds.
await() {
	local deadline=$((SECONDS + 90))
	until [ $SECONDS -gt $deadline ]; do
		if "$@"; then return; fi
		sleep .3
	done
	echo "waited too long for: $*"
	squeue
	tail -n 40 $(ls -t "$slurm"/../jobs/*.out) "$slurm"/slurm*.log
	return 1
}
idle() { [ "$(sinfo -h -t idle -o %D 2>/dev/null)" = "$1" ]; }
state() { [ "$(squeue -h -j "$1" -o %t 2>/dev/null)" = "$2" ]; }
printed() { [ "$(cat $3 2>/dev/null | grep -c "$2")" = "$1" ]; } # COUNT TEXT FILES
again() { # starts a job that queues again without Slurm's pause of two minutes
	await state "$1" PD
	scontrol update JobId="$1" StartTime=now+2 # the nodes refuse it in the second of its end
}
report() { echo "$1: $((SECONDS - began)) s"; began=$SECONDS; }
began=0

head -c 1024 /dev/urandom >"$slurm/munge.key"
chmod 600 "$slurm/munge.key"
munged --force --key-file="$slurm/munge.key" --socket="$slurm/munge.sock" --pid-file="$slurm/munged.pid" \
	--log-file="$slurm/munged.log" --seed-file="$slurm/munge.seed"
slurmctld
for node in v1 v2 v3 v4; do slurmd -N $node; done
await idle 4
report 'start of Slurm'

# Each rank first checks that it is a task of its own, and that it has more than one processor.
cp deploy/examples/slurm/* jobs
cat >jobs/check.sh <<END
#!/bin/sh
test "\$SLURM_PROCID \$SLURM_LOCALID \$SLURM_NTASKS v\$((SLURM_NODEID + 1))" = "\$RANK \$LOCAL_RANK \$WORLD_SIZE \$SLURMD_NODENAME" || exit 8
test "\$(OMP_NUM_THREADS= nproc)" -ge $(($(OMP_NUM_THREADS= nproc) > 1 ? 2 : 1)) || exit 9
exec $PWD/deploy/examples/slurm/train.sh
END
chmod +x jobs/check.sh
mv jobs/check.sh jobs/train.sh

readme=$(grep '^srun ' README.md)
CHECKPOINTS=$PWD/readme bash -c "${readme/python3 train.py/jobs\/train.sh}" >jobs/readme.out
await printed 32 'of 32 is done after step 3' jobs/readme.out
await idle 4
report "$readme"

cd jobs

if [ "$(OMP_NUM_THREADS= nproc)" -gt 1 ]; then
	srun muster run -n 2 -- true 2>crowded.out
	await printed 1 '2 ranks share only 1 .* --cpus-per-task 2' crowded.out
fi

srun -N 2 --ntasks-per-node 1 --cpus-per-task 2 --gpus-per-node 3 muster run -n 2 --gpus 1 -- printenv CUDA_VISIBLE_DEVICES >gpus.out
await printed 4 '^\[.\] 0,1$' gpus.out
srun --gpus-per-node 1 muster run -n 2 --gpus 1 -- true 2>few.out || true
await printed 1 'too few GPUs: .* offers 1; .* --gpus-per-node' few.out

# Ranks submit a smaller and a larger job, which inherit the variables of this step, and run a job of their own.
srun -N 2 --ntasks-per-node 1 muster run -- sh -c 'case $RANK in
	0) sbatch --nodes 1 --ntasks-per-node 1 --output chained.out --wrap "muster run -n 2 -- printenv SLURM_NTASKS" ;;
	1) STEPS=0 CHECKPOINTS=larger sbatch --output larger.out job.sh && muster run -n 3 -- printenv SLURM_NTASKS ;;
	esac' >nested.out 2>&1
await printed 8 'of 8 is done after step 0' larger.out
await printed 3 '^\[1\] \[.\] 3$' nested.out
await printed 2 '^\[.\] 2$' chained.out
await idle 4
report 'jobs inside ranks'

sbatch --output job.out job.sh
await printed 8 'of 8 is done after step 3' job.out
await idle 4
report job.sh

export CHECKPOINTS=$PWD/requeue
job=$(cd .. && STEPS=1000 sbatch --parsable --output "$PWD/jobs/requeue.out" -D deploy/examples/slurm deploy/examples/slurm/requeue.sh)
await printed 8 '^[1-9]' 'requeue/?'
pkill -KILL --oldest -f '^/bin/sh ./train.sh' # one rank fails
again "$job"
await printed 8 'starts at step [1-9]' requeue.out
scancel "$job"
await idle 4
report requeue.sh

export CHECKPOINTS=limit
# Slurm may send the signal up to a minute early, and so even before the ranks have started. The
# limit is therefore short only while the first run is at work. That run can end only by the signal.
job=$(STEPS=1000 sbatch --parsable --time 10 --signal USR1@45 --output limit.out time-limit.sh)
await printed 8 'starts at step 0' limit.out
scontrol update JobId="$job" TimeLimit=1
await state "$job" PD
scontrol update JobId="$job" TimeLimit=10
for rank in {0..7}; do echo 999 >limit/$rank; done
again "$job"
await printed 8 'starts at step 999' limit.out
await printed 8 'is done after step 1000' limit.out
await idle 4
report time-limit.sh

sbatch --output array.%a.out array.sh
await printed 80 'of 4 is done after step 3' 'array.*.out'
report array.sh
