package render

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestHostReason_NamesASlowHost(t *testing.T) {
	require.Empty(t, hostReason(&musterv1.HostView{}))
	require.Equal(t, "was the slow host of 3 jobs within a week", hostReason(&musterv1.HostView{SlowJobs: 3}))
}
