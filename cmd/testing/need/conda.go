package need

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// condaPackages has the packages of each environment. Python is 3.12, unless a list begins with it.
var condaPackages = map[string]string{
	"conda": "conda",
	"dask":  "dask distributed dask-jobqueue",
	"hydra": "hydra-core submitit grpcio protobuf pathspec paramiko pip setuptools",
	"jax":   "jax",
	"mpich": "mpich mpi4py",
	"ompi5": "openmpi=5 mpi4py",
	"ray":   "ray-core",
	"torch": "pytorch-cpu torchvision lightning accelerate transformers",

	"reportseff": "reportseff",
	"submitit":   "submitit grpcio protobuf pathspec",

	// The frameworks in "torch" can hold PyTorch back, and so can the version of Python.
	"torch20":     "python=3.11 pytorch-cpu=2.0 numpy<2",
	"torch210":    "pytorch-cpu=2.10 numpy",
	"torchnewest": "python pytorch-cpu>=2.14 numpy",
}

var creating sync.Mutex

// Conda returns the directory of an environment with packages of conda-forge. It creates that below
// MUSTER_TEST_CONDA, or else in the user's cache. It skips the test unless long tests are wanted.
func Conda(t testing.TB, name string) (prefix string) {
	t.Helper()
	Long(t, "test-long")
	cache, _ := os.UserCacheDir()
	prefix = filepath.Join(cmp.Or(os.Getenv("MUSTER_TEST_CONDA"), filepath.Join(cmp.Or(cache, os.TempDir()), "muster-test-conda")), name)
	creating.Lock()
	defer creating.Unlock()
	if _, err := os.Stat(filepath.Join(prefix, "bin", "python")); err == nil {
		return prefix
	}
	Command(t, "install micromamba", "micromamba", "--version")
	args := []string{"create", "--quiet", "--yes", "--prefix", prefix, "--override-channels", "--channel", "conda-forge"}
	if !strings.HasPrefix(condaPackages[name], "python") {
		args = append(args, "python=3.12")
	}
	if out, err := exec.Command("micromamba", append(args, strings.Fields(condaPackages[name])...)...).CombinedOutput(); err != nil {
		_ = os.RemoveAll(prefix)
		t.Fatalf("cannot install %s: %v\n%s", condaPackages[name], err, out)
	}
	return prefix
}
