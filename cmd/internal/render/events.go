package render

import (
	"cmp"
	"strconv"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// EventLine returns, for example:
// 2026-11-23T09:22:33.123Z 1763900000000123 train: rank 3 ended: on node-b: exited with code 17.
func EventLine(e *musterv1.Event) string {
	line := UTCText(e.GetWallMs(), "2006-01-02T15:04:05.000Z") + " " + strconv.FormatUint(e.GetNumber(), 10) + " "
	if subject := cmp.Or(e.GetWorld(), e.GetJob()); subject != "" {
		line += subject + ": "
	}
	return line + EventText(e)
}

// KindText returns the name of a kind of event, such as world-status.
func KindText(kind musterv1.Event_Kind) string {
	return strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(kind.String(), "KIND_"), "_", "-"))
}
