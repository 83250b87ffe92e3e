package fsm_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// In a long chain one job runs at a time, and an end changes only the job that follows.
func TestNamesakes_LongChain(t *testing.T) {
	t.Parallel()
	const length = 300
	s := &script{Machine: fsmtest.NewMachine(), present: map[string]*musterv1.ProcRef{}, names: map[uint32]string{}}
	s.Manual = true
	do := func(format string, args ...any) {
		_, err := s.line("quiet " + fmt.Sprintf(format, args...))
		require.NoError(t, err)
	}
	do("term")
	do("join host:a")
	for i := range length {
		do("submit train-%d namesakes=yes + main", i)
	}
	for i := 1; i < length; i += 2 {
		do("job stop train-%d", i)
	}
	for i := 0; i < length; i += 2 {
		require.Regexp(t, fmt.Sprintf(`^train-%d-main-0 .*\n$`, i), s.worlds())
		before := s.State.Number()
		do("exited train-%d-main-0/0", i)
		require.Less(t, s.State.Number()-before, uint64(30), "numbers drawn for one end")
	}
	require.NoError(t, s.roundTrip())
}
