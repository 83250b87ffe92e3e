package output

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestMomentOf(t *testing.T) {
	t.Parallel()
	w := &musterv1.WorldRecord{
		EarlierCauses: []*musterv1.Cause{{AtUnixMs: 3200}, {AtUnixMs: 5100}}, FirstCause: &musterv1.Cause{AtUnixMs: 5700},
	}
	for asked, want := range map[int64]int64{0: 0, 2000: 2999, 3000: 3200, 3100: 3100, 4000: 4999, 5000: 5700, 5100: 5100} {
		require.Equal(t, want, momentOf(w, asked), asked)
	}
}
