package render

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// ProcTable lists the members of a world. If all is true, it also lists the missing ranks.
func ProcTable(t *Buffer, view *musterv1.ViewResponse, world *musterv1.WorldView, all bool) {
	rows := procRows(view, world)
	if all {
		rows = append(rows, absentRows(world)...)
	}
	header := "RANK " + rankHeader + " " + usageHeader
	if !hasProgram(world) {
		header = "RANK " + procHeader + " " + usageHeader
	}
	if HasEnded(world) {
		header = strings.NewReplacer("LAST-REPORT", "ENDED", "REPORT", "ENDED").Replace(header)
	}
	if hasStandby(world) {
		header += standbyHeader
		rows = withStandby(rows, world)
	}
	if owner := world.GetOwner(); owner != "" {
		header += " OWNER"
		for i := range rows {
			rows[i] = append(rows[i], owner)
		}
	}
	if hasGPUUsage(world) {
		header += gpuUsageHeader
		rows = withGPUUsage(rows, world)
	}
	t.Table(header, rows)
}

func procRows(view *musterv1.ViewResponse, world *musterv1.WorldView) [][]string {
	var rows [][]string
	for _, proc := range world.GetProcs() {
		rank := strconv.FormatUint(uint64(proc.GetProc().GetRank()), 10)
		attemptOrIncarnation := proc.GetProc().GetIncarnation()
		if hasProgram(world) {
			attemptOrIncarnation = uint64(max(world.GetAttempt(), 1))
		}
		rows = append(rows, slices.Concat([]string{rank}, procColumns(view, world, proc, attemptOrIncarnation), usageColumns(proc)))
	}
	return rows
}

// absentRows returns a row, with the columns of procRows, for each range of ranks without a proc.
func absentRows(world *musterv1.WorldView) (rows [][]string) {
	health := "Missing"
	if HasEnded(world) {
		health = ""
	}
	for _, ranks := range unlistedRanks(world) {
		rows = append(rows, []string{ranks, health, "", "", "", "", AbsenceText(world), "", "", ""})
	}
	return rows
}

// AbsenceText returns why a rank is not among the procs of a world.
func AbsenceText(world *musterv1.WorldView) string {
	if HasEnded(world) {
		return "did not exist when the world ended, or its outcome is no longer kept"
	}
	return "has not joined"
}

// The headers of procColumns. A job shows its attempt where members that join by themselves show
// their incarnations.
const (
	rankHeader = "HEALTH ATTEMPT ADDRESS HOST LAST-REPORT CAUSE"
	procHeader = "HEALTH INCARNATION ADDRESS HOST REPORT CAUSE"
)

func procColumns(view *musterv1.ViewResponse, world *musterv1.WorldView, proc *musterv1.ProcView, attemptOrIncarnation uint64) []string {
	report := agoText(view.GetNowUnixMs(), proc.GetReportUnixMs(), proc.GetReportAgeNs())
	if HasEnded(world) {
		report = agoText(view.GetNowUnixMs(), proc.GetSinceUnixMs(), 0)
	} else if proc.GetHealth() == musterv1.Health_HEALTH_UNSPECIFIED {
		report = "" // not reported yet
	}
	return []string{HealthText(proc), strconv.FormatUint(attemptOrIncarnation, 10), proc.GetAddress(), proc.GetMachine(), report, causeText(proc)}
}

// View describes the system, and lists its worlds and their procs.
func View(t *Buffer, view *musterv1.ViewResponse) {
	phase := strings.ToLower(EnumText(view.GetPhase(), "PHASE_"))
	head := fmt.Sprintf("System %s, execution %s, as of number %d", phase, OneLine(view.GetExecutionId()), view.GetNumber())
	if age := StalenessText(view.GetStaleness()); age != "" {
		head += ", " + age
	}
	t.Line("%s.\n", head)
	WorldTable(t, view)
	var rows [][]string
	for _, world := range view.GetWorlds() {
		for _, proc := range world.GetProcs() {
			columns := procColumns(view, world, proc, proc.GetProc().GetIncarnation())
			rows = append(rows, append([]string{procText(proc.GetProc())}, columns...))
		}
	}
	if len(rows) > 0 {
		t.Line("")
		t.Table("PROC "+procHeader, rows)
	}
}
