package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const debianPython = "/usr/bin/python3"

// pythonCheckout returns a checkout with a .build of its own. It skips the test unless Debian's
// Python has some modules.
func pythonCheckout(t *testing.T, long bool, modules string) (dir string) {
	t.Helper()
	if long && os.Getenv("MUSTER_LONG") == "" {
		t.Skip("set MUSTER_LONG=1, or run make test-long")
	}
	if out, err := exec.Command(debianPython, "-c", "import "+modules).CombinedOutput(); err != nil {
		t.Skipf("needs Debian's Python with %s: %v: %s", modules, err, out)
	}
	root, err := filepath.Abs("../..")
	require.NoError(t, err)
	dir = t.TempDir()
	checkout(t, root, dir)
	_ = os.Remove(filepath.Join(dir, ".build")) // a link, if it exists
	return dir
}

// pythonPage returns python.md, and writes its programs to the files that their first lines name.
func pythonPage(t *testing.T, dir string) string {
	t.Helper()
	page, err := os.ReadFile("../../deploy/docs/python.md")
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
	t.Parallel()
	dir := pythonCheckout(t, false, "grpc, google.protobuf, setuptools, wheel")
	enter(t, dir, `set -e
mkdir bin
ln -s `+debianPython+` bin/python3
export PATH=$PWD/bin:$PATH PYTHONPATH=$PWD/site
make wheel VERSION=v1.2.3-rc1-4-gabc
python3 -m zipfile -e .build/dist/muster-1.2.3rc1+4.gabc-py3-none-any.whl site
ls site/muster/py.typed site/muster/api.pyi
`+script(t, pythonPage(t, dir)))
}

// TestPythonTypes checks the package and the programs that use it.
func TestPythonTypes(t *testing.T) {
	t.Parallel()
	dir := pythonCheckout(t, true, "mypy")
	pythonPage(t, dir)
	enter(t, dir, debianPython+" -m mypy --config-file deploy/python/pyproject.toml deploy/python/muster deploy/examples/sweep *.py")
}

// TestExampleScripts runs the commands of deploy/examples/README.md. TestSlurm has the third one.
func TestExampleScripts(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, modules string
		want          []string
	}{
		{"sweep", "grpc, google.protobuf", []string{"100 of 100 trials completed", "best: rate "}},
		{"pytorch", "torch", []string{"rank 1 of 2 starts after step 20", "rank 1 is done after step 100: mean 0.950951488"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			printed := enter(t, pythonCheckout(t, true, tt.modules), "PYTHON="+debianPython+" timeout 5m deploy/examples/"+tt.name+"/run.sh")
			t.Log(printed)
			for _, want := range tt.want {
				require.Contains(t, printed, want)
			}
		})
	}
}
