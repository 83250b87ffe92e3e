package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	"muster/transport/tlsconf"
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

func TestSbatch_WarnsIfOlderRulesShowAPrivateComment(t *testing.T) {
	t.Parallel()
	secret := filepath.Join(t.TempDir(), "secret")
	require.NoError(t, tlsconf.WritePrivate(secret, tlsconf.NewSecret().Text()))
	keys, _, err := tlsconf.FindKeyring(secret)
	require.NoError(t, err)
	require.NoError(t, keys.Reload())
	for rules, warns := range map[uint32]bool{4: true, 5: false} {
		local, err := node.StartLocal(1, 0, "", node.Config{Logger: hclog.NewNullLogger(), Keys: keys, Rules: rules})
		require.NoError(t, err)
		t.Cleanup(local.Close)
		p := &kindsPool{server: local.Addresses[0], secret: secret}
		code, _, errs := muster(t, p.args("sbatch --export NONE --comment plan "+scriptWithFlags(t, "--private"))...)
		require.Zero(t, code, errs)
		assert.Equal(t, warns, strings.Contains(errs, "your team can read the --comment"), "rules %d: %s", rules, errs)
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
