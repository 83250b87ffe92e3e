package keeper

import (
	"fmt"
	"time"
)

// Standby lets a process be parked for the next run of a program.
type Standby struct {
	// Hook is the content of hookFD.
	Hook []byte
	// Cold is why no process is woken for this run; empty if that needs no explanation.
	Cold string `json:",omitempty"`
	// Delay is how long a process that is ready to wake leaves to rank 0.
	Delay time.Duration `json:",omitempty"`
	// Beside makes this Spec that of a parked process. It has the stamp of the rank. Park sets it.
	Beside *Stamp `json:",omitempty"`
}

func (s *Standby) parks() bool { return s != nil && s.Beside != nil }

// StandbyStatus is how a program with a Standby has started.
type StandbyStatus struct {
	// Journal is the descriptor of that file in the keeper; 0 if the program has none.
	Journal int
	Stamp   Stamp
	// Warm is true if the program was parked before. Otherwise Cold may have the reason.
	Warm bool   `json:",omitempty"`
	Cold string `json:",omitempty"`
	// Mark is the one with which a warm program was parked. Its forks keep that.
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
	// Ended is true if no run can take it. With Refused, another process would fare no better.
	Ended, Refused bool `json:",omitempty"`
	// Note is why it has ended, or else what it has left out. It is text of the program.
	Note string `json:",omitempty"`
}

// Gone is the reason for a cold start after the parked process has ended.
const Gone = "the parked process is gone"

// Stamp changes when the file of a program, or its working directory, is replaced.
type Stamp struct{ Program, Directory string }

// journalName differs for each run, since a keeper may have another one by the time it is opened.
func journalName(tag uint64) string { return fmt.Sprint("muster-standby-", tag) }
