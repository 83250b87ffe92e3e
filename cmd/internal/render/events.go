package render

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/system/webhook"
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

// EventText returns, for example: ranks 0-7 started: on node-b.
func EventText(event *musterv1.Event) string {
	if event.GetRole() == musterv1.Role_ROLE_HOST {
		return OneLine(event.GetText()) + byCaller(event)
	}
	what := strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(event.GetKind().String(), "KIND_"), "_", " "))
	switch text := event.GetText(); {
	case event.GetKind() == musterv1.Event_KIND_WORLD_STATUS && event.GetStatus() == musterv1.Status_STATUS_STARTING:
		return OneLine(text)
	case event.GetKind() == musterv1.Event_KIND_WORLD_STATUS:
		what = EnumText(event.GetStatus(), "STATUS_")
	case event.GetKind() == musterv1.Event_KIND_JOB:
		what = strings.TrimSpace("job " + EnumText(event.GetStatus(), "STATUS_"))
	}
	if len(event.GetRanks()) > 0 {
		subject := "rank"
		ranks := webhook.Ranks(event) // such as "3" or "0-7"
		if strings.ContainsAny(ranks, "-,") {
			subject += "s"
		}
		what = subject + " " + ranks + " " + strings.TrimPrefix(what, "proc ")
	}
	if event.GetText() == "" {
		return what + byCaller(event)
	}
	return what + ": " + OneLine(event.GetText()) + byCaller(event)
}

// byCaller names who caused an event, if that is known.
func byCaller(event *musterv1.Event) string {
	if event.GetCaller() == "" {
		return ""
	}
	return " (by " + OneLine(event.GetCaller()) + ")"
}

// MergeEvents joins consecutive events that differ only in their ranks.
func MergeEvents(events []*musterv1.Event) (merged []*musterv1.Event) {
	for _, event := range events {
		if n := len(merged); n > 0 && sameButRanks(merged[n-1], event) {
			last := proto.CloneOf(merged[n-1])
			ranks := append(slices.Collect(id.Ranks(last.GetRanks())), slices.Collect(id.Ranks(event.GetRanks()))...)
			slices.Sort(ranks)
			last.Ranks = id.AppendRuns(nil, slices.Compact(ranks)) // encodes the ranks as ranges
			merged[n-1] = last
			continue
		}
		merged = append(merged, event)
	}
	return merged
}

func sameButRanks(a, b *musterv1.Event) bool {
	isSameNews := a.GetKind() == b.GetKind() && a.GetText() == b.GetText() && a.GetCaller() == b.GetCaller()
	isSameSubject := a.GetRole() == b.GetRole() && a.GetWorld() == b.GetWorld()
	listAllRanks := len(a.GetRanks()) > 0 && len(b.GetRanks()) > 0 && a.GetMoreRanks()+b.GetMoreRanks() == 0
	return isSameNews && isSameSubject && listAllRanks
}
