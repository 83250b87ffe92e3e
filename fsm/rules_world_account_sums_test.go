package fsm

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

func TestAccount_SumsDoNotOverflow(t *testing.T) {
	huge := widest(t, &musterv1.TimeAccount{})
	require.Equal(t, maxAccountBytes, proto.Size(&musterv1.JobSummary{Account: huge}))

	sum := accountOf(addAccounts(&musterv1.TimeAccount{StuckMs: 7}, huge))
	require.Equal(t, account{partProductive: math.MaxInt64 - 7, partStuck: 7}, sum)
	require.EqualValues(t, 1<<62, sum.take(1<<62).total())
	require.EqualValues(t, 1<<62-1, sum.total())
}
