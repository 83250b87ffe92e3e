package render

import (
	"fmt"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// Queue lists the worlds that wait for hosts. named is true if the user asked for specific worlds.
func Queue(t *Buffer, queue *musterv1.QueueResponse, named bool) {
	var rows [][]string
	for _, w := range queue.GetWorlds() {
		needs := Plural(w.GetSlots(), "slot")
		if w.GetGpus() > 0 {
			needs = Plural(w.GetGpus(), "GPU")
		}
		rows = append(rows, []string{
			fmt.Sprint(w.GetPosition()), w.GetWorld(), w.GetOwner(), w.GetTeam(), needs, RoughText(w.GetWaitedNs()),
			startsText(w.GetStartsByUnixMs(), time.UnixMilli(queue.GetNowUnixMs())), w.GetWhy(),
		})
	}
	switch {
	case len(rows) > 0:
		t.Table("# JOB OWNER TEAM NEEDS WAITED STARTS WHY", rows)
	case queue.GetTotal() == 0:
		t.Line("No job waits for hosts.")
	case named:
		t.Line("None of these jobs waits for hosts.")
	default:
		t.Line("No job of your team waits for hosts.")
	}
	if others := int(queue.GetTotal()) - len(rows); others > 0 && !named {
		t.Line("\nThe queue also has %s of other teams.", Plural(uint32(others), "job"))
	}
}

// startsText returns the latest start of a world in UTC, rounded up to a minute: "by 14:20". It
// adds the date if the start is not today, and "UTC" if now is in another zone.
func startsText(unixMs int64, now time.Time) string {
	if unixMs == 0 {
		return ""
	}
	at := time.UnixMilli(unixMs).Add(time.Minute - time.Millisecond).UTC()
	layout := "by 15:04"
	if !at.Truncate(day).Equal(now.Truncate(day)) {
		layout = "by 2006-01-02 15:04"
	}
	if _, offset := now.Zone(); offset != 0 {
		layout += " UTC"
	}
	return at.Format(layout)
}

// WaitText returns why a world waits and, if that is known, when it starts.
func WaitText(w *musterv1.QueuedWorld, nowUnixMs int64) string {
	return joinGiven("; ", OneLine(w.GetWhy()), startsByText(w.GetStartsByUnixMs(), nowUnixMs))
}
