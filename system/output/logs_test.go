package output

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestLogs_OfAnAttemptThatIsNotKept(t *testing.T) {
	t.Parallel()
	w := &musterv1.WorldRecord{World: "w", Generation: 1, Attempt: 116, Spec: &musterv1.WorldSpec{Exec: &musterv1.Exec{}}}
	for attempt, want := range map[uint32][]string{
		0: nil, 16: {"the output of attempt 16 is no longer kept: a rank keeps only its 100 newest runs"}, 17: nil,
	} {
		r := serviceWithHost().Logs(t.Context(), w, &musterv1.LogsRequest{Attempt: attempt}, &musterv1.LogsCursor{})
		require.ElementsMatch(t, want, r.Notes, attempt)
	}
}
