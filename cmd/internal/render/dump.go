package render

import (
	"strings"
	"time"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// DumpText writes one rank of each group with equal stacks. Older servers send no groups.
func DumpText(t *Buffer, dump *musterv1.DumpResponse) {
	for _, group := range dump.GetGroups() {
		rankDumpText(t, group.GetExample(), group.GetRanks())
	}
	if len(dump.GetGroups()) == 0 {
		for _, r := range dump.GetRanks() {
			rankDumpText(t, r, nil)
		}
	}
	for _, note := range dump.GetNotes() {
		t.Line("Note: %s", OneLine(note))
	}
}

func rankDumpText(t *Buffer, r *musterv1.RankDump, group []uint32) {
	wrote := "no output in its log"
	if at := r.GetLastOutputUnixMs(); at != 0 {
		wrote = "last output at " + UTCText(at, time.DateTime) + " UTC"
	}
	t.Line("Rank %d on %s, %s", r.GetRank(), OneLine(r.GetMachine()), wrote)
	if len(group) > 1 {
		t.Line("  %d ranks have these stacks: %s", len(group), id.FormatRuns(id.AppendRuns(nil, group)))
	}
	for _, p := range r.GetProcesses() {
		t.Line("  process %d (%s): %s, processor time %v",
			p.GetPid(), OneLine(p.GetCommand()), OneLine(p.GetState()), time.Duration(p.GetCpuNs()))
		t.Line("    files: %s", OneLine(strings.Join(p.GetFiles(), ", ")))
		for line := range strings.Lines(p.GetStack()) {
			t.Line("    | %s", strings.TrimRight(OneLine(line), " "))
		}
	}
}
