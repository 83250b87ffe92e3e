package batchnode

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPlanStep_NotesAnEmptyHostFile(t *testing.T) {
	p, err := planOf("--nodefile=/dev/null")
	require.NoError(t, err)
	require.Equal(t, []string{`warning: --nodefile "/dev/null": it has no effect, since it names no host`}, p.notes)
}
