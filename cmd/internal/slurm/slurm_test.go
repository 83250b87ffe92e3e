package slurm

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestExpandHosts(t *testing.T) {
	for list, want := range map[string][]string{
		"v1":                     {"v1"},
		"v1,w-2.cluster":         {"v1", "w-2.cluster"},
		"v[1-3]":                 {"v1", "v2", "v3"},
		"v[1-2,7]":               {"v1", "v2", "v7"},
		"v[08-10]":               {"v08", "v09", "v10"},
		"v[1,003],login":         {"v1", "v003", "login"},
		"r[1-2]n[0-1],x[9-10].a": {"r1n0", "r1n1", "r2n0", "r2n1", "x9.a", "x10.a"},
	} {
		got, err := expandHosts(list)
		require.NoError(t, err, list)
		require.Equal(t, want, got, list)
	}
	for _, list := range []string{"", ",", "v[1-", "v1]", "v[]", "v[a-b]", "v[3-1]", "v[0-99999999]", "v[0-65535][0-65535]", "v[99999999999]", "v1,,v2"} {
		_, err := expandHosts(list)
		require.Error(t, err, list)
	}
}

func TestSlurmEnvironment(t *testing.T) {
	for _, test := range []struct {
		name      string
		variables map[string]string
		want      Job
	}{
		{"no Slurm", map[string]string{}, Job{}},
		{"a batch script", map[string]string{"SLURM_JOB_ID": "7", "SLURM_JOB_NODELIST": "v[1-2]", "SLURMD_NODENAME": "v1"},
			Job{Node: "v1", Nodes: []string{"v1", "v2"}, World: "job-7"}},
		{"the first step", map[string]string{"SLURM_JOB_ID": "7", "SLURM_JOB_NODELIST": "v[1-2]", "SLURM_STEP_ID": "0"},
			Job{Node: "", Nodes: []string{"v1", "v2"}, World: "job-7"}},
		{"a later step on some of the nodes", map[string]string{
			"SLURM_JOB_ID": "7", "SLURM_JOB_NODELIST": "v[1-4]", "SLURM_STEP_NODELIST": "v[3-4]", "SLURM_STEP_ID": "2", "SLURMD_NODENAME": "v4",
		}, Job{Node: "v4", Nodes: []string{"v3", "v4"}, World: "job-7-step2"}},
		{"a second task on the node", map[string]string{"SLURM_JOB_ID": "7", "SLURM_JOB_NODELIST": "v1", "SLURM_LOCALID": "1"},
			Job{Nodes: []string{"v1"}, World: "job-7", Later: true}},
		{"a requeued job", map[string]string{"SLURM_JOB_ID": "7", "SLURM_JOB_NODELIST": "v1", "SLURM_STEP_ID": "1", "SLURM_RESTART_COUNT": "1"},
			Job{Node: "", Nodes: []string{"v1"}, World: "job-7-step1-restart1"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			for _, name := range []string{
				"SLURM_JOB_ID", "SLURM_JOB_NODELIST", "SLURM_STEP_NODELIST", "SLURM_STEP_ID", "SLURMD_NODENAME", "SLURM_RESTART_COUNT",
				"SLURM_LOCALID",
			} {
				t.Setenv(name, test.variables[name])
			}
			got, err := Environment()
			require.NoError(t, err)
			require.Equal(t, test.want, got)
		})
	}
}
