package render

import (
	"fmt"
	"slices"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Teams writes the limits of teams, and what they hold.
func Teams(t *Buffer, answer *musterv1.TeamsResponse) {
	if age := StalenessText(answer.GetStaleness()); age != "" {
		t.Line("(%s)", age)
	}
	if len(answer.GetTeams()) == 0 {
		t.Line("No team has limits or holds any resources.")
		return
	}
	TeamTable(t, answer.GetTeams()...)
	if slices.ContainsFunc(answer.Teams, func(team *musterv1.TeamView) bool { return len(team.GetLimits().GetAllowances()) > 0 }) {
		t.Line("")
		AllowanceTable(t, answer.Teams...)
	}
}

// AllowanceTable writes a row for each allowance of some teams.
func AllowanceTable(t *Buffer, teams ...*musterv1.TeamView) {
	var rows [][]string
	for _, team := range teams {
		for _, a := range team.GetLimits().GetAllowances() {
			until := UTCText(a.UntilUnixMs, time.RFC3339)
			rows = append(rows, []string{team.Team, a.User, amountText(a.MaxGpus), fmt.Sprint(a.Priority), until})
		}
	}
	t.Table("TEAM USER MAX-GPUS MAX-PRIORITY ALLOWED-UNTIL", rows)
}

// TeamTable writes a row for each team. The rarer limits have columns only if a team has some.
func TeamTable(t *Buffer, teams ...*musterv1.TeamView) {
	var rows [][]string
	header := "TEAM HELD-GPUS GPUS MAX-GPUS HELD-SLOTS SLOTS MAX-SLOTS WEIGHT DEFAULT-TIME MAX-TIME"
	perUser := slices.ContainsFunc(teams, func(team *musterv1.TeamView) bool { return fsm.LimitsUsers(team.GetLimits()) })
	if perUser {
		header += " MAX-GPUS-PER-USER MAX-SLOTS-PER-USER"
	}
	stopsIdle := slices.ContainsFunc(teams, func(team *musterv1.TeamView) bool { return team.GetLimits().GetStopIdleAfterNs() != 0 })
	header += textIf(stopsIdle, " STOP-IDLE-AFTER")
	hasDefaults := slices.ContainsFunc(teams, func(team *musterv1.TeamView) bool { return fsm.HasDefaultResources(team.GetLimits()) })
	header += textIf(hasDefaults, " CPUS-PER-GPU MEMORY-PER-GPU MEMORY-PER-CPU")
	anyShares := slices.ContainsFunc(teams, func(team *musterv1.TeamView) bool { return team.GetLimits().GetShareOutput() })
	header += textIf(anyShares, " SHARE-OUTPUT")
	for _, team := range teams {
		l := team.GetLimits()
		if l == nil {
			l = &musterv1.TeamLimits{}
		}
		row := []string{
			team.GetTeam(), fmt.Sprint(team.GetGpus()), amountText(l.Gpus), amountText(l.MaxGpus),
			fmt.Sprint(team.GetSlots()), amountText(l.Slots), amountText(l.MaxSlots),
			fmt.Sprint(max(l.Weight, 1)), LimitText(l.DefaultTimeNs), LimitText(l.MaxTimeNs), // An unset weight counts as 1.
		}
		if perUser {
			row = append(row, amountText(l.MaxGpusPerUser), amountText(l.MaxSlotsPerUser))
		}
		if stopsIdle {
			row = append(row, LimitText(l.StopIdleAfterNs))
		}
		if hasDefaults {
			row = append(row,
				textIf(l.DefaultMilliCpusPerGpu != 0, CPUsText(uint64(l.DefaultMilliCpusPerGpu))),
				textIf(l.DefaultMemoryBytesPerGpu != 0, MemoryText(l.DefaultMemoryBytesPerGpu)),
				textIf(l.DefaultMemoryBytesPerCpu != 0, MemoryText(l.DefaultMemoryBytesPerCpu)))
		}
		if anyShares {
			row = append(row, textIf(l.ShareOutput, "yes"))
		}
		rows = append(rows, row)
	}
	t.Table(header, rows)
}

// amountText formats a limit. It returns "" for nil, which means unlimited.
func amountText(limit *uint32) string {
	if limit == nil {
		return ""
	}
	return fmt.Sprint(*limit)
}
