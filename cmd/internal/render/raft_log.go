package render

import (
	"strconv"

	musterv1 "muster/proto/muster/v1"
)

// logRow has fixed widths, so that the rows which --follow prints later fit below the header.
const logRow = "%-7s  %-4s  %-24s  %-12s  %-13s  %s"

// RaftLog writes a listing, and says where compaction has cut the log.
func RaftLog(t *Buffer, list *musterv1.RaftLogResponse) {
	if list.GetFirstIndex() > 1 {
		t.Line("The log begins at index %d: compaction has replaced the earlier entries with a snapshot.", list.GetFirstIndex())
	}
	t.Line(logRow, "INDEX", "TERM", "TIME", "CALLER", "KIND", "SUBJECT")
	for _, entry := range list.GetEntries() {
		RaftLogEntry(t, entry)
	}
}

// RaftLogEntry writes one row for each command of an entry.
func RaftLogEntry(t *Buffer, entry *musterv1.RaftLogEntry) {
	index, term := strconv.FormatUint(entry.GetIndex(), 10), strconv.FormatUint(entry.GetTerm(), 10)
	when := textIf(entry.GetUnixMs() != 0, UTCText(entry.GetUnixMs(), "2006-01-02T15:04:05.000Z"))
	doubt := textIf(entry.GetMaybeUncommitted(), " (not known to be committed)")
	for _, c := range entry.GetCommands() {
		t.Line(logRow, index, term, OneLine(when), OneLine(c.GetCaller()), OneLine(c.GetKind()), OneLine(c.GetSubject())+doubt)
	}
}
