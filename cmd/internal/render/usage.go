package render

import (
	"encoding/csv"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// Usage writes GPU hours and slot hours by team and owner, and their sums.
func Usage(t *Buffer, req *musterv1.UsageRequest, answer *musterv1.UsageResponse) {
	if age := StalenessText(answer.GetStaleness()); age != "" {
		t.Line("(%s)", age)
	}
	since := ""
	if req.GetSinceUnixMs() != 0 {
		since = UTCText(req.GetSinceUnixMs(), " since 2006-01-02 (UTC)")
	}
	if until := req.GetUntilUnixMs(); until != 0 {
		since = textIf(since != "", UTCText(req.GetSinceUnixMs(), " from 2006-01-02")) + UTCText(until-1, " through 2006-01-02 (UTC)")
	}
	if len(answer.GetTotals()) == 0 {
		if req.GetTeam() != "" {
			since = " for team " + OneLine(req.GetTeam()) + since
		}
		t.Line("No usage is recorded%s.", since)
		return
	}
	var rows [][]string
	var gpuMs, slotMs uint64
	hasGPUSamples := slices.ContainsFunc(answer.GetTotals(), func(u *musterv1.Usage) bool { return u.GetSampledGpuMs() > 0 })
	for _, u := range answer.GetTotals() {
		row := usageRow(u, func(name string) string { return name }, hoursText)
		if hasGPUSamples {
			row = append(row, busyText(u, "%.0f%%"))
		}
		rows = append(rows, row)
		gpuMs += u.GetGpuMs()
		slotMs += u.GetSlotMs()
	}
	t.Table("TEAM OWNER GPU-HOURS SLOT-HOURS LOST-GPU-HOURS LOST-SLOT-HOURS"+textIf(hasGPUSamples, " GPU-BUSY"), rows)
	t.Line("\nTotal%s: %s GPU hours and %s slot hours.", since, hoursText(gpuMs), hoursText(slotMs))
	gpuAccounts(t, answer.GetTotals()) // a second table, of how the GPU hours were spent
}

// csvHourDigits is the number of decimal places that hours have in CSV.
const csvHourDigits = 6

// UsageCSV writes the table of Usage for spreadsheets.
func UsageCSV(out io.Writer, answer *musterv1.UsageResponse) error {
	rows := [][]string{{"team", "owner", "gpu_hours", "slot_hours", "lost_gpu_hours", "lost_slot_hours", "gpu_busy_percent"}}
	rows[0] = append(rows[0], accountColumns("gpu_hours")...)
	hours := func(ms uint64) string { return inHours(ms, csvHourDigits) }
	for _, u := range answer.GetTotals() {
		row := append(usageRow(u, withoutFormula, hours), busyText(u, "%.1f"))
		rows = append(rows, append(row, accountCells(u.GetGpuAccount(), hours)...))
	}
	return csv.NewWriter(out).WriteAll(rows)
}

func usageRow(u *musterv1.Usage, name func(string) string, hours func(ms uint64) string) []string {
	return []string{
		name(u.GetTeam()), name(u.GetOwner()),
		hours(u.GetGpuMs()), hours(u.GetSlotMs()), hours(u.GetLostGpuMs()), hours(u.GetLostSlotMs()),
	}
}

// busyText formats the busy share of GPUs in per cent. It is empty without samples.
func busyText(u *musterv1.Usage, format string) string {
	return textIf(u.GetSampledGpuMs() > 0, fmt.Sprintf(format, 100*float64(u.GetBusyGpuMs())/float64(u.GetSampledGpuMs())))
}

// withoutFormula puts an apostrophe before a text that a spreadsheet would evaluate.
func withoutFormula(text string) string {
	if strings.IndexAny(text, "=+-@\t\r\n ") == 0 {
		return "'" + text
	}
	return text
}

// hoursText formats ms as hours. Less than a minute gets four decimals, so as not to show as 0.00.
func hoursText(ms uint64) string {
	if ms > 0 && ms < uint64(time.Minute.Milliseconds()) {
		return inHours(ms, 4)
	}
	return inHours(ms, 2)
}

func inHours(ms uint64, digits int) string {
	return strconv.FormatFloat(float64(ms)/float64(time.Hour.Milliseconds()), 'f', digits, 64)
}
