package cli

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// scriptWithFlags returns the path of a batch script with one #MUSTER line.
func scriptWithFlags(t *testing.T, flags string) string {
	path := filepath.Join(t.TempDir(), "job.sh")
	require.NoError(t, os.WriteFile(path, []byte("#!/bin/sh\n#MUSTER "+flags+"\n"), 0o600))
	return path
}

func TestScontrol_OnlyAnOperatorChangesTheLimitOfAColleague(t *testing.T) {
	for role, want := range map[string]string{"operator": "7:00\n", "user": "5:00\n"} {
		p := partitionedPool{newTeamsPool(t, role)}
		p.become(t, "cat")
		id := p.must(t, sbatchSleep+"--time 5")
		p.become(t, "dan")
		code, _, errs := muster(t, "--servers", p.server, "scontrol", "update", "TimeLimit=7", "JobId="+id)
		assert.Equal(t, role == "operator", code == 0, "%s: %s", role, errs)
		assert.Equal(t, want, p.must(t, "squeue -h -o %l -j "+id), role)
	}
}

func TestSbatch_RefusesNodesThatOutliveTheirScript(t *testing.T) {
	t.Parallel()
	p := newKindsPool(t, true)
	script := scriptWithFlags(t, "--on-failure keep")
	p.expect(t, "sbatch --export NONE --test-only "+script, 1, `job.sh:2: .*omit --on-failure keep`)
}

func TestScontrol_AdvisesADrainThatLetsJobsFinish(t *testing.T) {
	t.Parallel()
	code, _, errs := muster(t, "scontrol", "update", "NodeName=a", "State=DRAIN")
	require.Equal(t, 1, code)
	require.Contains(t, errs, "for State=DRAIN use 'muster cordon HOST'")
}
