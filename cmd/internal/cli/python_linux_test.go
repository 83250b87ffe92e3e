package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// pythonCheckout returns a checkout with a .build of its own. It skips the test unless Debian's
// Python has the modules of some packages.
func pythonCheckout(t *testing.T, packages, modules string) (dir string) {
	t.Helper()
	need.Command(t, "install "+packages, need.DebianPython, "-c", "import "+modules)
	root, err := filepath.Abs("../../..")
	require.NoError(t, err)
	dir = t.TempDir()
	checkout(t, root, dir)
	_ = os.Remove(filepath.Join(dir, ".build")) // a link, if it exists
	return dir
}

// pythonPage returns python.md, and writes its programs to the files that their first lines name.
func pythonPage(t *testing.T, dir string) string {
	t.Helper()
	page, err := os.ReadFile("../../../deploy/docs/guides/python.md")
	require.NoError(t, err)
	for _, m := range block.FindAllStringSubmatch(string(page), -1) {
		if m[1] == "python" {
			require.NoError(t, os.WriteFile(filepath.Join(dir, strings.Fields(m[2])[1]), []byte(m[2]), 0o600))
		}
	}
	return string(page)
}

// TestPythonPage builds the wheel, and plays python.md with it.
func TestPythonPage(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	dir := pythonCheckout(t, "python3-grpcio, python3-protobuf, python3-wheel and python3-setuptools 61 or later",
		"grpc, google.protobuf.message, wheel, setuptools.config.pyprojecttoml")
	enter(t, dir, `set -e
mkdir bin
ln -s `+need.DebianPython+` bin/python3
export PATH=$PWD/bin:$PATH PYTHONPATH=$PWD/site
make wheel VERSION=v1.2.3-rc1-4-gabc
python3 -m zipfile -e .build/dist/muster-1.2.3rc1+4.gabc-py3-none-any.whl site
ls site/muster/py.typed site/muster/api.pyi site/hydra_plugins/muster_launcher.py
test ! -e site/hydra_plugins/__init__.py # it would hide the plugins of other packages
`+script(t, pythonPage(t, dir)))
}

// TestPythonTypes checks the package and the programs that use it. Versions of mypy differ in their
// verdicts, so it takes the one of "make lint-python".
func TestPythonTypes(t *testing.T) {
	t.Parallel()
	need.Long(t, "test-long")
	need.Command(t, "install micromamba", "micromamba", "--version")
	tools := filepath.Join(t.TempDir(), "tools")
	out, err := exec.Command("micromamba", "create", "--quiet", "--yes", "--prefix", tools,
		"--override-channels", "--channel", "conda-forge", "--file", "../../../.ci/tools/python/versions").CombinedOutput()
	require.NoError(t, err, "%s", out)
	mypy := filepath.Join(tools, "bin", "mypy")
	dir := pythonCheckout(t, "python3", "pathlib")
	pythonPage(t, dir)
	enter(t, dir, mypy+" --config-file deploy/python/pyproject.toml deploy/python/muster deploy/examples/sweep *.py")
}

// TestExampleScripts runs the commands of deploy/examples/README.md. The files for Slurm and Dask
// have tests of their own.
func TestExampleScripts(t *testing.T) {
	t.Parallel()
	need.Long(t, "test-long")
	for _, tt := range []struct {
		name, packages, modules string
		want                    []string
	}{
		{"sweep", "python3", "pathlib", []string{"100 of 100 trials completed", "best: rate "}},
		{"rollouts", "python3", "socket", []string{"replica 1 crashes", "replica 1 plays in attempt 2", "the best arm is 2"}},
		{"pytorch", "python3-torch", "torch", []string{
			"rank 1 of 2 starts after step 20", "rank 1 is done after step 100: mean 0.950951488",
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			dir := pythonCheckout(t, tt.packages, tt.modules)
			printed := enter(t, dir, "PYTHON="+need.DebianPython+" timeout 5m deploy/examples/"+tt.name+"/run.sh")
			t.Log(printed)
			for _, want := range tt.want {
				require.Contains(t, printed, want)
			}
		})
	}
}
