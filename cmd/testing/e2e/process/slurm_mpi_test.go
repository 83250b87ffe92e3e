package process

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// All jobs here have two nodes with two tasks each. Each task prints the sum of all ranks, and that
// of the ranks which MPI takes to share its node.
var (
	blockSums  = sumLines(1, 1, 5, 5)
	cyclicSums = sumLines(2, 4, 2, 4)
)

func sumLines(ofNode ...int) (lines []string) {
	for rank, sum := range ofNode {
		lines = append(lines, fmt.Sprintf("rank %d of 4: sum 6, in its place %d", rank, sum))
	}
	return lines
}

// compileSum builds testdata/mpirun_sum.c with the compiler of an MPI.
func compileSum(t *testing.T, compiler, packages string) (program string) {
	t.Helper()
	need.Command(t, "install "+packages, "sh", "-c", `echo '#include <mpi.h>' | "$0" -fsyntax-only -x c -`, compiler)
	program = filepath.Join(t.TempDir(), "sum")
	out, err := exec.Command(compiler, "-o", program, "testdata/mpirun_sum.c").CombinedOutput()
	require.NoError(t, err, "%s", out)
	return program
}

// tryMPI runs a command as a batch job.
func (u *batchUser) tryMPI(command string) (id string, code int) {
	u.t.Helper()
	u.write("job.sh", "#!/bin/sh\n#SBATCH --nodes 2 --ntasks-per-node 2 -o out -e err\n"+command+"\n")
	code, id, _ = u.try("sbatch --parsable --wait job.sh")
	return strings.TrimSpace(id), code
}

// requireSums runs a command as a batch job, which must print these lines in any order.
func (u *batchUser) requireSums(want []string, command string) {
	u.t.Helper()
	_, code := u.tryMPI(command)
	require.Zero(u.t, code, "%s\n%s", command, u.read("err"))
	require.ElementsMatch(u.t, want, strings.Split(strings.TrimSpace(u.read("out")), "\n"), command)
}

// allowOpenMPI lets Open MPI run as root, with more tasks than processors.
func (u *batchUser) allowOpenMPI() {
	u.env = append(u.env, "OMPI_ALLOW_RUN_AS_ROOT=1", "OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1", "OMPI_MCA_mpi_yield_when_idle=1")
}

func TestSlurmMPI_PlainSrun(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	program := compileSum(t, "mpicc.mpich", "mpich and libmpich-dev")
	u := batchPoolOn(t, OneServer(t, "--lease", "10s"), 2).user(t)
	u.requireSums(blockSums, "srun "+program)
}

func TestSlurmMPI_MPICH(t *testing.T) {
	need.Long(t, "test-long")
	t.Parallel()
	program := compileSum(t, "mpicc.mpich", "mpich and libmpich-dev")
	if !isolate(t) {
		return
	}
	u := namedPool(t, OneServer).user(t)
	u.requireSums(cyclicSums, "srun --distribution cyclic "+program)
	u.requireSums(blockSums, "srun --mpi=pmi2 sh -c "+program)
	u.requireSums(blockSums, "mpiexec.mpich "+program)

	u.requireSums(blockSums, "srun --mpi=pmix "+program)
	require.Regexp(t, "no PMIx.*for Open MPI, write mpirun in place of srun", u.read("err"))

	id, code := u.tryMPI("srun " + program + " 7")
	require.NotZero(t, code)
	require.Contains(t, u.read("err"), "task 3: it called MPI_Abort with code 7")
	_, explanation, _ := u.Muster("explain", id)
	require.Regexp(t, "v2.*task 3 of step 0 exited with code 7", explanation)
}

func TestSlurmMPI_MPICHWithPython(t *testing.T) {
	conda := need.Conda(t, "mpich")
	t.Parallel()
	if !isolate(t) {
		return
	}
	u := namedPool(t, OneServer).clientUser(t, conda)
	u.requireSums(blockSums, "srun --mpi=pmi2 python mpi_sum.py")
	u.requireSums(cyclicSums, "srun --mpi=pmi2 --distribution cyclic python mpi_sum.py")
	u.requireSums(blockSums, "mpiexec python mpi_sum.py")
}

func TestSlurmMPI_OpenMPIOfDebian(t *testing.T) {
	need.Long(t, "test-long")
	t.Parallel()
	program := compileSum(t, "mpicc.openmpi", "libopenmpi-dev")
	if !isolate(t) {
		return
	}
	u := namedPool(t, OneServer).user(t)
	u.allowOpenMPI()
	u.requireSums(blockSums, "mpirun.openmpi "+program)

	u.tryMPI("srun --mpi=pmix " + program) // how it fails depends on the version of Open MPI
	require.Contains(t, u.read("err"), "linked against Open MPI, so its tasks will not find each other")
}

func TestSlurmMPI_OpenMPI5(t *testing.T) {
	conda := need.Conda(t, "ompi5")
	t.Parallel()
	if !isolate(t) {
		return
	}
	u := namedPool(t, OneServer).clientUser(t, conda)
	u.allowOpenMPI()
	u.requireSums(blockSums, "mpirun python mpi_sum.py")
}
