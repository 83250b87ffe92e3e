package parse

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm/id"
)

func TestExport(t *testing.T) {
	environ := []string{"PATH=/venv/bin", "KEY=a=b,c", "HOME=/Users/ann", "SSH_AUTH_SOCK=/s", "MUSTER_TOKEN=t", "CUDA_VISIBLE_DEVICES=3", "EMPTY="}
	all := map[string]string{"PATH": "/venv/bin", "KEY": "a=b,c", "EMPTY": ""}
	for lists, want := range map[string]map[string]string{
		"ALL": all, "all,": all, "NONE": {}, "none": {},
		"KEY, HOME":     {"KEY": "a=b,c", "HOME": "/Users/ann"},
		"PATH|LR=0.1=x": {"PATH": "/venv/bin", "LR": "0.1=x"},
		"PATH=/bin,ALL": {"PATH": "/bin", "KEY": "a=b,c", "EMPTY": ""},
	} {
		got, err := Export(strings.Split(lists, "|"), environ)
		require.NoError(t, err, lists)
		require.Equal(t, want, got, lists)
	}
	got, err := Export(nil, environ)
	require.NoError(t, err)
	require.Equal(t, all, got)
	for list, want := range map[string]string{"": "is empty", "=1": "is empty", "NONE,PATH": "cannot be combined", "TYPO": "no such variable"} {
		_, err := Export([]string{list}, environ)
		require.ErrorContains(t, err, want, list)
	}
}

func TestNameOfCommand(t *testing.T) {
	for command, want := range map[string]string{
		"python3|train.py|--config|other.py": "train",
		"python3|-u|src/run.eval.py":         "run-eval",
		"python3|-m|pkg.sweep|x.py":          "sweep",
		"./job.sh":                           "job",
		"/opt/sim/bin/lmp_mpi|-m|fast":       "lmp_mpi",
		"sh|-c|python3 train.py":             "sh",
		"python3|01_größe.py":                "_größe",
		"7z":                                 "z",
		"/":                                  "job",
		"\xff\x00":                           "job",
		strings.Repeat("é", 100):             strings.Repeat("é", 42),
	} {
		name := NameOfCommand(strings.Split(command, "|"), 42)
		require.Equal(t, want, name, command)
		require.NoError(t, id.WorldID(name).Validate())
	}
}
