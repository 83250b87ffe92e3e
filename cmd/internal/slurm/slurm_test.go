package slurm

import (
	"strings"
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

		"gpu[010166024012-010166024013]": {"gpu010166024012", "gpu010166024013"},
		"v[0000000000000000000000001]":   {"v0000000000000000000000001"},
		"v[18446744073709551615]":        {"v18446744073709551615"},
	} {
		got, err := ExpandHosts(list)
		require.NoError(t, err, list)
		require.Equal(t, want, got, list)
	}
	most, err := ExpandHosts(strings.Repeat("v[0-65535],", 3) + "w[0-65535]")
	require.NoError(t, err)
	require.Len(t, most, 1<<18)
	for _, list := range []string{
		"", ",", "v[1-", "v1]", "v[]", "v[a-b]", "v[3-1]", "v[0-99999999]", "v[0-65535][0-65535]", "v[18446744073709551616]", "v1,,v2",
		"v[0-18446744073709551615]", "v[" + strings.Repeat("0-65535,", 1000) + "1]", strings.Repeat("v[0-65535],", 1000) + "v",
	} {
		_, err := ExpandHosts(list)
		require.Error(t, err, list)
		require.NotContains(t, err.Error(), "strconv")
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
		{"a batch script that a larger step has submitted", map[string]string{
			"SLURM_JOB_ID": "8", "SLURM_JOB_NODELIST": "v1", "SLURM_STEP_NODELIST": "v[1-2]", "SLURM_STEP_ID": "3", "SLURMD_NODENAME": "v1",
		}, Job{Node: "v1", Nodes: []string{"v1"}, World: "job-8"}},
		{"a batch script that a step on its second node has submitted", map[string]string{
			"SLURM_JOB_ID": "8", "SLURM_JOB_NODELIST": "v[1-2]", "SLURM_STEP_NODELIST": "v2", "SLURM_STEP_ID": "3", "SLURMD_NODENAME": "v1",
		}, Job{Node: "v1", Nodes: []string{"v1", "v2"}, World: "job-8"}},
		{"a heterogeneous step", map[string]string{
			"SLURM_JOB_ID": "8", "SLURM_JOB_NODELIST": "v1", "SLURM_STEP_NODELIST": "v[1-2]", "SLURM_HET_SIZE": "2", "SLURMD_NODENAME": "v1",
		}, Job{Node: "v1", Nodes: []string{"v1", "v2"}, World: "job-8"}},
		{"inside a rank", map[string]string{"SLURM_JOB_ID": "7", "SLURM_JOB_NODELIST": "v[1-2]", "SLURMD_NODENAME": "v1", "MUSTER_RUN": "x"},
			Job{Node: "v1"}},
		{"a step that a rank has started", map[string]string{
			"SLURM_JOB_ID": "7", "SLURM_JOB_NODELIST": "v[1-2]", "SLURMD_NODENAME": "v1", "MUSTER_RUN": "x", "SLURM_TASK_PID": "99",
		}, Job{Node: "v1", Nodes: []string{"v1", "v2"}, World: "job-7"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			for _, name := range []string{
				"SLURM_JOB_ID", "SLURM_JOB_NODELIST", "SLURM_STEP_NODELIST", "SLURM_STEP_ID", "SLURMD_NODENAME", "SLURM_RESTART_COUNT",
				"SLURM_LOCALID", "SLURM_HET_SIZE", "SLURM_TASK_PID", "MUSTER_RUN",
			} {
				t.Setenv(name, test.variables[name])
			}
			got, err := Environment()
			require.NoError(t, err)
			require.Equal(t, test.want, got)
		})
	}
}

func TestSrunHint(t *testing.T) {
	for name, value := range map[string]string{
		"SLURM_JOB_ID": "8", "SLURM_JOB_NODELIST": "v[1-2]", "SLURM_STEP_ID": "0", "SLURM_STEP_NODELIST": "v[1-2]", "MUSTER_RUN": "",
	} {
		t.Setenv(name, value)
	}
	require.Empty(t, SrunHint())
	t.Setenv("SLURM_STEP_NODELIST", "v[3-4]") // of the step that has submitted this job
	require.Equal(t, ", so start it with srun", SrunHint())
}
