package collectives

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

func TestHook_ReadsRecords(t *testing.T) {
	need.Command(t, "install python3", need.DebianPython, "-c", "import unittest.mock")
	python := exec.Command(need.DebianPython, "-B", "testdata/hook_test.py")
	python.Env = []string{"PYTHONPATH=."}
	out, err := python.CombinedOutput()
	require.NoError(t, err, "%s", out)
}
