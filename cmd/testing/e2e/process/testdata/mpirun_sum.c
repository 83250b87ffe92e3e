// Sums the ranks of the job, and those of each place. With DIR, each process writes its id there,
// and the last one enters the first barrier only when DIR/go exists. With an argument, the last one
// aborts with that code.
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

int main(int argc, char **argv) {
	int rank, size, sum, local, done = 0;
	char path[4096], *dir = getenv("DIR");
	MPI_Comm place;
	MPI_Request barrier;
	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_size(MPI_COMM_WORLD, &size);
	if (argc > 1 && rank == size - 1) MPI_Abort(MPI_COMM_WORLD, atoi(argv[1]));
	if (dir) {
		snprintf(path, sizeof path, "%s/%s.%d", dir, getenv("MUSTER_ATTEMPT"), rank);
		FILE *file = fopen(path, "w");
		fprintf(file, "%d\n", getpid());
		fclose(file);
		snprintf(path, sizeof path, "%s/go", dir);
		while (rank == size - 1 && access(path, F_OK) != 0) usleep(20000);
	}
	MPI_Ibarrier(MPI_COMM_WORLD, &barrier); // MPI_Barrier would spin
	while (MPI_Test(&barrier, &done, MPI_STATUS_IGNORE), !done) usleep(10000);
	MPI_Allreduce(&rank, &sum, 1, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
	MPI_Comm_split_type(MPI_COMM_WORLD, MPI_COMM_TYPE_SHARED, 0, MPI_INFO_NULL, &place);
	MPI_Allreduce(&rank, &local, 1, MPI_INT, MPI_SUM, place);
	printf("rank %d of %d: sum %d, in its place %d\n", rank, size, sum, local);
	return MPI_Finalize();
}
