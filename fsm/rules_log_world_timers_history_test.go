package fsm_test

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Every timer of a world occurs in the histories, and the shift of its row moves its deadline.
func TestWorldTimers_ShiftTheirDeadlines(t *testing.T) {
	t.Parallel()
	drawn := drawHistories()
	require.NoError(t, drawn.wrongShift)
	require.Empty(t, drawn.unseenTimers, "teach the generator to reach these kinds of timers")
}
