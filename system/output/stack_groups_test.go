package output

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func dumpOf(rank uint32, state, stack string) *musterv1.RankDump {
	p := &musterv1.RankDump_Process{
		Pid: rank, Command: fmt.Sprint("worker", rank), State: state, CpuNs: int64(rank), Stack: stack,
	}
	return &musterv1.RankDump{Rank: rank, LastOutputUnixMs: int64(rank), Processes: []*musterv1.RankDump_Process{p}}
}

func TestStackGroups(t *testing.T) {
	const (
		head   = "Process %[1]d: python3 train.py --rank %[1]d\nPython v3.12.1 (/usr/bin/python3)\n\n"
		waits  = "Thread %[1]d (idle): \"MainThread\"\n    all_reduce (/copy%[1]d/train.py:88)\n"
		later  = "Thread %[1]d (idle): \"MainThread\"\n    all_reduce (/copy%[1]d/train.py:89)\n"
		helper = "Thread 0x7F%[1]d (active+gil): \"Thread-%[1]d\"\n    wait (threading.py:359)\n"
		kernel = "[<0>] do_wait+0x%[1]d/0x300\n(no Python stack: py-spy failed: process %[1]d)"
	)
	var groups stackGroups
	for rank, c := range map[uint32][2]string{
		0: {"sleeping", head + waits + helper},
		1: {"running", head + helper + waits},
		2: {"sleeping", waits + helper},
		3: {"sleeping", kernel},
		4: {"sleeping", kernel},
		5: {"sleeping", head + later + helper},
		6: {"stopped by a signal", head + waits + helper},
		7: {"sleeping", "[<0>] pipe_read+0x%d/0x300"},
	} {
		groups.add(dumpOf(rank, c[0], fmt.Sprintf(c[1], rank)))
	}
	var got [][]uint32
	for _, group := range groups.sorted() {
		got = append(got, group.Ranks)
		require.Equal(t, group.Ranks[0], group.Example.Rank)
	}
	require.Equal(t, [][]uint32{{5}, {6}, {7}, {3, 4}, {0, 1, 2}}, got)
}

func TestStackGroups_Bounded(t *testing.T) {
	var groups stackGroups
	for rank := range uint32(2 * maxExamples) {
		groups.add(dumpOf(rank, "sleeping", fmt.Sprint("f", rank)))
	}
	processes := 0
	for _, group := range groups.sorted() {
		processes += len(group.Example.Processes)
	}
	require.Len(t, groups.sorted(), 2*maxExamples)
	require.Equal(t, maxExamples, processes)
}
