package render

import (
	"fmt"

	musterv1 "muster/proto/muster/v1"
)

const standbyHeader = " START STANDBY"

func hasStandby(world *musterv1.WorldView) bool {
	return world.GetSpec().GetExec().GetStandby() && !HasEnded(world)
}

// withStandby appends the cells for standbyHeader to each row. Row i belongs to world.Procs[i]; any
// further rows are for missing ranks, and get empty cells.
func withStandby(rows [][]string, world *musterv1.WorldView) [][]string {
	for i := range rows {
		var s *musterv1.Standby
		if i < len(world.GetProcs()) {
			s = world.Procs[i].GetUsage().GetStandby()
		}
		rows[i] = append(rows[i], standbyColumns(s)...)
	}
	return rows
}

// standbyColumns returns how a rank started, such as "warm", and the state of the spare process
// that waits for its next start, such as "parked (pid 4711, 210M)".
func standbyColumns(s *musterv1.Standby) []string {
	if s == nil {
		return []string{"", ""}
	}
	start, spare := "cold", "none"
	if s.StartedWarm {
		start = "warm"
	}
	switch s.State {
	case musterv1.Standby_STATE_WARMING:
		spare = "warming"
	case musterv1.Standby_STATE_PARKED:
		spare = "parked"
	}
	if s.Pid != 0 {
		spare += fmt.Sprintf(" (pid %d, %s)", s.Pid, MemoryText(s.MemoryBytes))
	}
	return []string{start, spare}
}
