package render

import (
	"fmt"

	musterv1 "muster/proto/muster/v1"
)

const standbyHeader = " START STANDBY"

func hasStandby(world *musterv1.WorldView) bool {
	return world.GetSpec().GetExec().GetStandby() && !HasEnded(world)
}

// withStandby adds the columns of standbyHeader to the procRows of a world.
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

// standbyColumns returns, for example: warm, and parked (pid 4711, 210M).
func standbyColumns(s *musterv1.Standby) []string {
	if s == nil {
		return []string{"", ""}
	}
	start, parked := "cold", "none"
	if s.StartedWarm {
		start = "warm"
	}
	switch s.State {
	case musterv1.Standby_STATE_WARMING:
		parked = "warming"
	case musterv1.Standby_STATE_PARKED:
		parked = "parked"
	}
	if s.Pid != 0 {
		parked += fmt.Sprintf(" (pid %d, %s)", s.Pid, MemoryText(s.MemoryBytes))
	}
	return []string{start, parked}
}
