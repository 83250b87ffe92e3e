package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestTimeLeftOfScript_CountsEarlierAttempts(t *testing.T) {
	for want, rec := range map[int64]*musterv1.WorldRecord{
		100: {AttemptSinceNs: 1, RunningSinceNs: 50},             // after a wait in the queue
		80:  {AttemptSinceNs: 70, RunningSinceNs: 50},            // after a restart without a pause
		70:  {AttemptSinceNs: 80, RunningSinceNs: 90, RanNs: 30}, // after a pause
		1:   {RanNs: 100},                                        // 0 would mean no limit
	} {
		rec.Spec = &musterv1.WorldSpec{TimeLimitNs: 100, Exec: &musterv1.Exec{Steps: true}}
		require.Equal(t, want, *timeLeftOfScript(rec))
	}
}
