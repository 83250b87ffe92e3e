package render

import (
	"strings"
	"time"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// DumpText writes one example rank for each group of ranks with equal stacks.
func DumpText(t *Buffer, dump *musterv1.DumpResponse) {
	for _, group := range dump.GetGroups() {
		rankDumpText(t, group.GetExample(), group.GetRanks())
	}
	for _, note := range dump.GetNotes() {
		t.Line("Note: %s", OneLine(note))
	}
}

func rankDumpText(t *Buffer, r *musterv1.RankDump, group []uint32) {
	lastWrite := "no output in its log"
	if at := r.GetLastOutputUnixMs(); at != 0 {
		lastWrite = "last output at " + UTCText(at, time.DateTime) + " UTC"
	}
	t.Line("Rank %d on %s, %s", r.GetRank(), OneLine(r.GetMachine()), lastWrite)
	if len(group) > 1 {
		t.Line("  %d ranks have these stacks: %s", len(group), id.FormatRuns(id.AppendRuns(nil, group))) // as ranges, such as 0-7
	}
	for _, p := range r.GetProcesses() {
		t.Line("  process %d (%s): %s, CPU time %v",
			p.GetPid(), OneLine(p.GetCommand()), OneLine(p.GetState()), time.Duration(p.GetCpuNs()))
		t.Line("    files: %s", OneLine(strings.Join(p.GetFiles(), ", ")))
		for line := range strings.Lines(p.GetStack()) {
			t.Line("    | %s", strings.TrimRight(OneLine(line), " "))
		}
	}
}
