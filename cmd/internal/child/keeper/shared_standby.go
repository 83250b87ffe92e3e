package keeper

import (
	"fmt"
	"time"
)

// Standby lets a process be parked for the next run of a program.
type Standby struct {
	// Hook is a zip archive with the Python code that parks a process.
	Hook []byte
	// Cold is why no process is woken for this run; empty if that needs no explanation.
	Cold string `json:",omitempty"`
	// Delay is how long the keeper waits before it wakes the process, to give rank 0 a head start.
	Delay time.Duration `json:",omitempty"`
	// Beside is set by Park, to park a process beside a running rank. It is the Stamp of that rank.
	Beside *Stamp `json:",omitempty"`
}

func (s *Standby) parks() bool { return s != nil && s.Beside != nil }

// StandbyStatus is how a program with a Standby has started.
type StandbyStatus struct {
	// Journal is the keeper's descriptor of the file in which the program states that it can be
	// parked; 0 if the program has no such file.
	Journal int
	Stamp   Stamp
	// Warm is true if the program was parked before. Otherwise Cold may have the reason.
	Warm bool   `json:",omitempty"`
	Cold string `json:",omitempty"`
	// Mark is the mark with which a warm program was parked. Its forks still show that mark.
	Mark string `json:",omitempty"`
	// Unfit is why no process can be parked for it.
	Unfit string `json:",omitempty"`
}

// ParkedStatus is a keeper's report on its parked process.
type ParkedStatus struct {
	// Keeper and Pid are process ids; 0 before they are known.
	Keeper, Pid int
	// Ready is true while it waits for the next run.
	Ready bool `json:",omitempty"`
	// Ended is true if no run can use the process. With Refused, a new process would fail as well.
	Ended, Refused bool `json:",omitempty"`
	// Note is why the process has ended, or else what it has not prepared. The program may write it.
	Note string `json:",omitempty"`
}

// Gone is the reason for a cold start after the parked process has ended.
const Gone = "the parked process is gone"

// Stamp changes when the file of a program, or its working directory, is replaced.
type Stamp struct{ Program, Directory string }

// journalName returns the name of a run's journal. The name includes the tag, since the keeper may
// have begun another run by the time the agent opens the file.
func journalName(tag uint64) string { return fmt.Sprint("muster-standby-", tag) }
