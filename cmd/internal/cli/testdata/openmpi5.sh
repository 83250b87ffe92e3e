# Open MPI 5 sums over three hosts, each of which has the program in another directory.
set -euxo pipefail
# Its daemons use no loopback interface.
ip link add v0 type veth peer name v1
ip address add 10.9.9.1/24 dev v0
ip link set v0 up
ip link set v1 up
export PATH=$CONDA/bin:$PATH OMPI_ALLOW_RUN_AS_ROOT=1 OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1 OMPI_MCA_mpi_yield_when_idle=1
export TMPDIR=$PWD MUSTER_SECRET=$(./muster secret new)
for host in 1 2 3; do
	mkdir "host$host"
	cat >"host$host/sum.py" <<END
from mpi4py import MPI
world = MPI.COMM_WORLD
place = world.Split_type(MPI.COMM_TYPE_SHARED)
print(f"sum {world.allreduce(world.rank)}, {place.size} on host $host\n", end="")
END
done
./muster dev --port 7380 --data-dir data &
export MUSTER_SERVERS=127.0.0.1:7380
until ./muster status; do sleep 0.2; done
for host in 1 2 3; do
	(cd "host$host" && exec ../muster run --world sum --nnodes 3 -n 2 --timeout 60s --time 3m --mpirun -- \
		mpirun python sum.py) >"out$host" &
	runs+=($!)
done
for run in "${runs[@]}"; do wait "$run"; done
cat out?
for host in 1 2 3; do test "$(cat out? | grep -c "sum 15, 2 on host $host")" = 2; done
