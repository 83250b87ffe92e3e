"""Prints the same as ../mpirun_sum.c."""

from mpi4py import MPI

world = MPI.COMM_WORLD
total = world.allreduce(world.rank)
local = world.Split_type(MPI.COMM_TYPE_SHARED).allreduce(world.rank)
# One write, since launchers mix the parts of lines.
print(f"rank {world.rank} of {world.size}: sum {total}, in its place {local}\n", end="")
