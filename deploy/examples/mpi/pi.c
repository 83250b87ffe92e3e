// Computes pi: each rank integrates a part of 4 / (1 + x*x) from 0 to 1.
#include <mpi.h>
#include <stdio.h>

int main(int argc, char **argv) {
	const int steps = 1000000;
	int rank, size;
	double part = 0, pi;

	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_size(MPI_COMM_WORLD, &size);
	for (int i = rank; i < steps; i += size) {
		double x = (i + 0.5) / steps;
		part += 4 / (1 + x * x) / steps;
	}
	MPI_Allreduce(&part, &pi, 1, MPI_DOUBLE, MPI_SUM, MPI_COMM_WORLD);
	printf("rank %d of %d: pi is %.8f\n", rank, size, pi);
	MPI_Finalize();
	return 0;
}
