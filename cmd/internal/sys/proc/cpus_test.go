package proc

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCPUs_AreListsOfTheKernel(t *testing.T) {
	require.Equal(t, CPUs{0, 1, 2, 8, 10, 11}, ParseCPUs("0-2,8,10-11\n"))
	require.Equal(t, "0-2,8,10-11", CPUs{8, 0, 11, 1, 10, 2}.String())
	for _, text := range []string{"", "\n", "a", "-1", "0-99999999"} {
		require.Nil(t, ParseCPUs(text), text)
	}
}
