package batchnode

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestHang_LeavesOneLine(t *testing.T) {
	n := &node{hangs: make(chan string, 2)}
	for _, findings := range [][]string{
		{
			"rank 1 on b never entered all_reduce 11, in which rank 0 waited for 9m0s (a.py:7); it was in b.py:1, read",
			"rank 1 on b never entered all_reduce 11, in which rank 0 waited for 9m30s (a.py:7); it was in b.py:2, read",
		},
		{"rank 1 on b never entered all_reduce 12, in which rank 0 waited for 9m0s (a.py:7); it was in b.py:1, read"},
		{
			"all ranks of its group entered barrier 13, yet ranks 0-1 waited in it for 54s, which points at the network or a GPU",
			"all ranks of its group entered barrier 13, yet ranks 0-1 waited in it for 1h0m0s, which points at the network or a GPU",
		},
		{
			"no progress for 9m0s, and the cause is not known: barrier 14 may be held up by a send or a receive",
			"no progress for 20m0s, and the cause is not known: barrier 14 may be held up by a send or a receive",
		},
		{"rank 1 on b has made no progress for 2s, since step 7", "rank 1 on b has made no progress for 2s, since step 7"},
		{"rank 1 on b has made no progress for 2s, since step 8"},
	} {
		for _, finding := range findings {
			n.receiveHang(finding)
		}
		require.Len(t, n.hangs, 1, findings[0])
		require.Equal(t, findings[0], <-n.hangs)
	}
}
