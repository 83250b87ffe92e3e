package slurm

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestSplitLoneSrun_GivesTheJobItsOptions(t *testing.T) {
	const line = "-p gpu -I5 --exclusive -t 9 --signal USR1 --container-image x -D dir -K -o out --pty"
	given, _, err := SrunOptions().Parse(strings.Fields(line), "")
	require.NoError(t, err)
	namesOf := func(settings Settings) (names string) {
		for _, s := range settings {
			assert.Equal(t, Supported, s.Use, s.Name)
			names += " " + s.Name
		}
		return names
	}
	ofJob, ofStep := SplitLoneSrun(given)
	assert.Equal(t, " partition immediate exclusive time signal container-image chdir", namesOf(ofJob))
	assert.Equal(t, " chdir kill-on-bad-exit output pty", namesOf(ofStep))
}
