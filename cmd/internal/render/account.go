package render

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// accountPart is one category of a TimeAccount, which records how a job has spent its time. column
// is the category's name in CSV, and words is its name in sentences.
type accountPart struct {
	column, words string
	ms            uint64
}

// accountParts lists the parts in the order of their columns, the productive one first.
func accountParts(a *musterv1.TimeAccount) []accountPart {
	return []accountPart{
		{"productive", "productive", a.GetProductiveMs()},
		{"saving", "saving", a.GetSavingMs()},
		{"starting", "starting", a.GetStartingMs()},
		{"repeated", "repeated", a.GetRepeatedMs()},
		{"stuck", "stuck", a.GetStuckMs()},
		{"restarting", "restarting", a.GetRestartingMs()},
		{"waiting", "waiting for hosts", a.GetWaitingMs()},
		{"running", "running without reported steps", a.GetRunningMs()},
	}
}

// accountLine writes the line "time:" of an explanation, unless the account is empty. sum is empty,
// or names what the account sums up, such as "all tasks".
func accountLine(t *Buffer, a *musterv1.TimeAccount, restarts uint32, sum string) {
	if a.GetTotalMs() == 0 {
		return
	}
	const longestMs = uint64(math.MaxInt64 / time.Millisecond) // More would overflow a Duration.
	whole := ageText(int64(min(a.TotalMs, longestMs)) * int64(time.Millisecond))
	t.Line("time: %s, of which %s", joinGiven(" in ", whole, sum), sharesText(a, restarts))
}

// allParts returns the phrase for all worlds of a job: tasks in an array, and otherwise replicas.
func allParts(isArray bool) string {
	if isArray {
		return "all tasks"
	}
	return "all replicas"
}

// sharesText returns the productive share, and then the others by size. It leaves out those that
// round to 0 %. The account must not be empty.
func sharesText(a *musterv1.TimeAccount, restarts uint32) string {
	percent := func(p accountPart) float64 { return math.Round(100 * float64(p.ms) / float64(a.TotalMs)) }
	describe := func(p accountPart) string {
		if p.column == "restarting" && restarts == 0 { // as after a final failure
			p.words = "stopping or restarting"
		}
		cause := textIf(p.column == "repeated" && restarts > 0, " after "+Plural(restarts, "restart"))
		return fmt.Sprintf("%.0f %% %s%s", percent(p), p.words, cause)
	}
	parts := accountParts(a)
	productive, others := parts[0], parts[1:]
	slices.SortStableFunc(others, func(a, b accountPart) int { return cmp.Compare(b.ms, a.ms) })
	var texts []string
	for _, p := range others {
		if percent(p) > 0 {
			texts = append(texts, describe(p))
		}
	}
	return joinGiven("; ", textIf(productive.ms > 0, describe(productive)), strings.Join(texts, ", "))
}

// accountColumns returns the names of the columns of accountCells, which end with a unit.
func accountColumns(unit string) []string {
	names := []string{"accounted_" + unit}
	for _, p := range accountParts(nil) {
		names = append(names, p.column+"_"+unit)
	}
	return names
}

// accountCells returns a cell for the total, and one for each part. All cells are empty for a nil
// account. The productive cell is empty instead of 0, since the job may simply report no steps.
func accountCells(a *musterv1.TimeAccount, format func(ms uint64) string) []string {
	cells := []string{textIf(a != nil, format(a.GetTotalMs()))}
	for _, p := range accountParts(a) {
		isUnknown := p.column == "productive" && p.ms == 0
		cells = append(cells, textIf(a != nil && !isUnknown, format(p.ms)))
	}
	return cells
}

func inSeconds(ms uint64) string { return fmt.Sprintf("%d.%03d", ms/1000, ms%1000) }

// gpuAccounts writes a table with the parts of each owner's GPU hours, if any job has made steps.
func gpuAccounts(t *Buffer, totals []*musterv1.Usage) {
	hasSteps := func(u *musterv1.Usage) bool { return u.GetGpuAccount().GetProductiveMs() > 0 }
	if !slices.ContainsFunc(totals, hasSteps) {
		return
	}
	var rows [][]string
	for _, u := range totals {
		if u.GpuAccount != nil {
			rows = append(rows, append([]string{u.Team, u.Owner}, accountCells(u.GpuAccount, hoursText)...))
		}
	}
	t.Line("\nWhere the GPU hours went:")
	t.Table("TEAM OWNER ACCOUNTED PRODUCTIVE SAVING STARTING REPEATED STUCK RESTARTING WAITING WITHOUT-STEPS", rows)
}
