// Adds up rank + 1 over all ranks. It talks to its test through files in $DIR:
//   pid.ATTEMPT.RANK   is written before MPI_Init
//   sum.ATTEMPT.RANK   gets the sum and the number of ranks on this host
//   hold-init          keeps the last rank from the first barrier while it exists
//   hold-end.ATTEMPT   keeps all ranks from MPI_Finalize while it exists
// With an argument, the last rank aborts with that code.
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static void note(const char *name, const char *format, int a, int b) {
	char path[64];
	snprintf(path, sizeof path, "%s.%s.%s", name, getenv("MUSTER_ATTEMPT"), getenv("RANK"));
	FILE *file = fopen(path, "w");
	fprintf(file, format, a, b);
	fclose(file);
}

static void await_removal(const char *path) {
	while (access(path, F_OK) == 0) usleep(10000);
}

int main(int argc, char **argv) {
	int last = atoi(getenv("RANK")) == atoi(getenv("WORLD_SIZE")) - 1, rank, sum, local;
	char text[128] = "cmd=init pmi_version=1 pmi_subversion=1\n";
	MPI_Comm host;

	if (chdir(getenv("DIR")) != 0) return 2;
	if (last && access("hold-init", F_OK) == 0) { // after this line the others get as far as the barrier
		int fd = atoi(getenv("PMI_FD"));
		if (write(fd, text, strlen(text)) < 0 || read(fd, text, sizeof text) < 0) return 2;
	}
	note("pid", "%d\n", getpid(), 0);
	if (last) await_removal("hold-init");
	MPI_Init(&argc, &argv);
	if (last && argc > 1) MPI_Abort(MPI_COMM_WORLD, atoi(argv[1]));
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_split_type(MPI_COMM_WORLD, MPI_COMM_TYPE_SHARED, 0, MPI_INFO_NULL, &host);
	MPI_Comm_size(host, &local);
	rank++;
	MPI_Allreduce(&rank, &sum, 1, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
	note("sum", "%d with %d\n", sum, local);
	snprintf(text, sizeof text, "hold-end.%s", getenv("MUSTER_ATTEMPT"));
	await_removal(text);
	return MPI_Finalize();
}
