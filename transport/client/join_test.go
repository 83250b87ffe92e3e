package client

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestJoin_PrefersMustersRankToThatOfAWorker(t *testing.T) {
	t.Setenv("MUSTER_WORLD", "w")
	t.Setenv("MUSTER_GENERATION", "1")
	t.Setenv("MUSTER_RANK", "1")
	for _, worker := range []string{"", "9"} {
		t.Setenv("RANK", worker)
		cfg, err := MemberConfig{}.fromEnvironment()
		require.NoError(t, err)
		require.EqualValues(t, 1, cfg.Rank)
	}
}
