package fsm_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
)

func TestRolesAfterEnd(t *testing.T) {
	t.Parallel()
	for job, want := range map[string][]string{
		"j + a + b after=a:completed":                            nil,
		"j primary=a + a + b after=a:live":                       nil,
		"j primary=a,c + a + b after=a:completed + c":            nil,
		"j primary=a + a + b after=a:completed + c after=b:live": {"b", "c"},
	} {
		s := &script{Machine: fsmtest.NewMachine()}
		require.Equal(t, want, fsm.RolesAfterEnd(s.submitJob(strings.Split(job, " + ")).Spec), job)
	}
}
