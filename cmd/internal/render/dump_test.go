package render

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestDumpText(t *testing.T) {
	usual := &musterv1.RankDump{Machine: "a"}
	odd := &musterv1.RankDump{Rank: 3, Machine: "b", Processes: []*musterv1.RankDump_Process{
		{Pid: 7, Command: "py\nthon", State: "running", Stack: "<b>%s\x1b[2J\r(a.py:1)"},
	}}
	var grouped Buffer
	DumpText(&grouped, &musterv1.DumpResponse{Ranks: []*musterv1.RankDump{usual, odd}, Groups: []*musterv1.StackGroup{
		{Ranks: []uint32{3}, Example: odd}, {Ranks: []uint32{0, 1, 2}, Example: usual},
	}})
	require.Equal(t, `Rank 3 on b, no output in its log
  process 7 (py thon): running, CPU time 0s
    files: -
    | <b>%s [2J (a.py:1)
Rank 0 on a, no output in its log
  3 ranks have these stacks: 0-2
`, grouped.String())
}
